//! TTL checks with short times.

use super::*;

#[tokio::test]
async fn expired_ttl_is_critical_until_the_next_update() {
    let mut check = run(json!({"TTL": "50ms"}));
    assert_eq!(check.handle.kind(), CheckKind::Ttl);
    assert_eq!(check.next().await, result(Critical, "TTL expired"));
    assert_eq!(check.handle.ttl_set(Warning, "hm"), Ok("hm".to_owned()));
    assert_eq!(check.next().await, result(Warning, "hm"));
    assert_eq!(check.next().await, result(Critical, "TTL expired (last output before timeout follows): hm"));
}

#[tokio::test]
async fn update_restarts_the_ttl_and_truncates_output() {
    let mut check = run(json!({"TTL": "1h"}));
    for status in [Passing, Warning, Critical, Passing] {
        let note = "x".repeat(5000);
        let stored = check.handle.ttl_set(status, &note).expect("a TTL check");
        assert_eq!(stored, format!("{} ... (captured 4096 of 5000 bytes)", "x".repeat(4096)));
        assert_eq!(check.next().await, (status, stored));
    }
}

#[tokio::test]
async fn other_check_types_reject_ttl_updates() {
    let check = run(json!({"AliasService": "web"}));
    assert!(check.handle.ttl_set(Passing, "").is_err());
}

#[tokio::test]
async fn remaining_ttl_is_resumed_after_a_restart() {
    let mut check = run(json!({"TTL": "1h"}));
    check.handle.ttl_resume(Duration::from_millis(50), "fine");
    assert_eq!(check.next().await, result(Critical, "TTL expired (last output before timeout follows): fine"));
}
