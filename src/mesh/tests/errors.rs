//! Tests for the structure of errors. Their messages are tested with the checks that return them.

use super::{entry, store, write};
use crate::chain::ChainError;
use crate::entries::intentions::IntentionsError;
use crate::entries::routing::{RouteError, RouterError};
use crate::entries::{EntryError, ReadError};
use crate::graph::GraphError;
use crate::intention::EditError;
use crate::{ConfigEntry, ErrorList};
use serde_json::{Value, json};

fn check_error(body: Value) -> EntryError {
    let mut entry = ConfigEntry::read(body).expect("the entry parses");
    entry.normalize();
    entry.check().expect_err("the entry is invalid")
}

#[test]
fn context_variant_wraps_its_source() {
    let routes = json!([{}, {"Destination": {"RetryOn": ["never"]}}]);
    let error = check_error(json!({"Kind": "service-router", "Name": "web", "Routes": routes}));
    let source = RouteError::UnknownRetryCondition("never".into());
    assert_eq!(error, EntryError::Router(RouterError::Route { index: 1, source }));
    assert_eq!(error.to_string(), "Route[1] contains an invalid retry condition: \"never\"");
}

#[test]
fn jwt_error_of_a_permission_has_no_path() {
    let permission = json!({"Action": "allow", "HTTP": {"PathPrefix": "/"}, "JWT": {"Providers": [{"Name": ""}]}});
    let sources = json!([{"Name": "web", "Permissions": [permission]}]);
    let error = check_error(json!({"Kind": "service-intentions", "Name": "db", "Sources": sources}));
    assert!(matches!(&error, EntryError::Intentions(IntentionsError::Jwt(list)) if list.errors().len() == 1));
    assert_eq!(error.to_string(), "1 error occurred:\n\t* JWT provider name is required\n\n");
}

#[test]
fn graph_error_names_the_cycle() {
    let redirect = |from, to| entry(json!({"Kind": "service-resolver", "Name": from, "Redirect": {"Service": to}}));
    let error = write(&mut store([redirect("a", "b")]), redirect("b", "a"));
    assert!(matches!(error, Err(GraphError::Chain(ChainError::RedirectCycle(ids))) if ids.len() == 3));
}

#[test]
fn error_list_is_never_empty() {
    assert_eq!(ErrorList::<&str>::check([]), Ok(()));
    assert_eq!(ErrorList::check(["a", "b"]).unwrap_err().to_string(), "2 errors occurred:\n\t* a\n\t* b\n\n");
}

/// Clippy's `result_large_err` rejects errors of 128 bytes and more.
#[test]
fn errors_are_small() {
    let sizes = [size_of::<EntryError>(), size_of::<ReadError>(), size_of::<GraphError>(), size_of::<EditError>()];
    assert!(sizes.iter().all(|size| *size < 128), "{sizes:?}");
}
