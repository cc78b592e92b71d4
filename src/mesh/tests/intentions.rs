//! Tests for intention precedence and the legacy API.

use super::{entry, store};
use crate::entries::ServiceIntentions;
use crate::intention::*;
use crate::set::Entries;
use crate::{ConfigEntry, Kind};
use serde_json::json;
use std::sync::Arc;

fn sample_entries() -> Vec<Arc<ConfigEntry>> {
    let intentions_entry = |name: &str, sources: &[(&str, &str)]| {
        let sources: Vec<_> = sources.iter().map(|(name, action)| json!({"Name": name, "Action": action})).collect();
        entry(json!({"Kind": "service-intentions", "Name": name, "Sources": sources}))
    };
    store([
        intentions_entry("*", &[("*", "deny"), ("web", "allow")]),
        intentions_entry("db", &[("*", "deny"), ("api", "allow"), ("cron", "deny")]),
    ])
}

fn summarize(intentions: &[Intention]) -> Vec<String> {
    let describe = |found: &Intention| {
        format!("{} > {} {} {}", found.source_name, found.destination_name, found.action, found.precedence)
    };
    intentions.iter().map(describe).collect()
}

#[test]
fn most_specific_intention_wins() {
    let entries = sample_entries();
    let entries = &entries;
    let decides = |source: &str, destination: &str| best_match(entries, source, destination).map(|found| found.action);
    for (source, destination, action) in [
        ("api", "db", "allow"),
        ("cron", "db", "deny"),
        ("web", "db", "deny"),
        ("web", "api", "allow"),
        ("db", "api", "deny"),
    ] {
        assert_eq!(decides(source, destination).as_deref(), Some(action), "{source} > {destination}");
    }
    assert_eq!(
        summarize(&by_destination(entries, "db")),
        ["api > db allow 9", "cron > db deny 9", "* > db deny 8", "web > * allow 6", "* > * deny 5"]
    );
    assert_eq!(summarize(&by_source(entries, "web")), ["* > db deny 8", "web > * allow 6", "* > * deny 5"]);
    assert_eq!(list(entries).len(), 5);
    let none: Vec<Arc<ConfigEntry>> = Vec::new();
    assert_eq!(best_match(&none, "web", "db"), None);
}

#[test]
fn legacy_api_creates_updates_and_deletes_sources() {
    let legacy_source = |id: &str, source: &str, action: &str| {
        let intention = Intention {
            id: id.into(),
            source_name: source.into(),
            destination_name: "db".into(),
            source_type: "consul".into(),
            action: action.into(),
            created_at: tribune_types::Timestamp::from_unix(1),
            updated_at: tribune_types::Timestamp::from_unix(1),
            ..Intention::default()
        };
        intention.check_legacy().unwrap();
        intention.source(true)
    };
    let first = create(None, "db", legacy_source("1", "web", "allow")).unwrap();
    let both = create(Some(&first), "db", legacy_source("2", "*", "deny")).unwrap();
    assert_eq!(
        create(Some(&both), "db", legacy_source("3", "web", "deny")).unwrap_err().to_string(),
        "Sources[1] defines \"web\" more than once"
    );
    let changed = update(&both, "1", legacy_source("", "web", "deny")).unwrap();
    assert!(changed.sources.iter().all(|source| source.action == "deny"));
    assert_eq!(
        update(&both, "9", legacy_source("", "web", "deny")).unwrap_err().to_string(),
        "Cannot modify non-existent intention: '9'"
    );

    let entries = vec![Arc::new(ConfigEntry::from(both.clone()))];
    assert_eq!(with_id(&entries, "2").unwrap().source_name, "*");
    let left = delete(&both, |source| source.legacy_id == "1").unwrap();
    assert_eq!(left.sources.len(), 1);
    assert_eq!(delete(&left, |_| true), None);
}

#[test]
fn legacy_api_cannot_edit_config_entry_intentions() {
    let entries = sample_entries();
    let db = entries.named(Kind::ServiceIntentions, "db").unwrap();
    let db = ServiceIntentions::of(&db).unwrap();
    let error = create(Some(db), "db", db.sources[0].clone()).expect_err("the entry has no legacy IDs").to_string();
    assert!(error.starts_with("cannot use legacy intention API to edit intentions with a destination of \"db\""));
    let mut web = db.sources[0].clone();
    (web.name, web.action) = ("web".into(), "allow".into());
    let more = upsert(Some(db), "db", web.clone()).unwrap();
    assert_eq!(more.sources.len(), db.sources.len() + 1);
    web.action = "deny".into();
    for name in ["web", "WEB"] {
        web.name = name.into();
        let same = upsert(Some(&more), "db", web.clone()).unwrap();
        assert_eq!(same.sources.len(), more.sources.len(), "{name}");
    }
}
