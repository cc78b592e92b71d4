//! The graph check on the leader, and when the state machine repeats it.

use crate::{Command, Outcome, Store};
use serde_json::json;
use tribune_mesh::ConfigEntry;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};

fn redirect(from: &str, to: &str) -> Command {
    let entry = ConfigEntry::read(json!({"Kind": "service-resolver", "Name": from, "Redirect": {"Service": to}}));
    Command::ConfigEntry(Box::new(ConfigEntryRequest::new(ConfigEntryOp::Upsert, entry.expect("an entry"))))
}

fn checked(store: &Store, mut command: Command) -> Command {
    store.snapshot().precheck(&mut command).expect("valid");
    command
}

#[test]
fn a_stale_or_missing_precheck_is_repeated_by_the_state_machine() {
    let mut fixture = super::StoreFixture::new();
    let (first, second) = (checked(&fixture.store, redirect("a", "b")), checked(&fixture.store, redirect("b", "a")));
    assert_eq!(fixture.apply(first), Outcome::Bool(true));
    assert!(fixture.store.snapshot().precheck(&mut redirect("b", "a")).is_err());
    for command in [second, redirect("b", "a")] {
        assert!(matches!(fixture.apply(command), Outcome::Error(error) if error.message.contains("circular")));
    }
}
