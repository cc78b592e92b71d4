//! KV import and export, locks, and auth method logins in the web UI, in a real browser
//! (`docs/ui.md`).

use crate::support::browser::{Browser, keys};
use crate::support::jwt::{Signer, now};
use crate::support::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns keys and values that are easily altered by URL or text encoding.
fn odd_entries() -> BTreeMap<String, Vec<u8>> {
    let entries: &[(&str, &[u8])] = &[
        ("app/binary", &[0, 255, 254, 13, 10, 128]),
        ("app/windows", b"one\r\ntwo\r\n"),
        ("app/marked", b"\xef\xbb\xbfwith a mark"),
        ("app/100% sure?#x", b"%41%zz"),
        ("app//empty//", b""),
        ("app/../up", b"dots"),
        ("app/\u{fc}\u{1f980}", "\u{fc}\u{2028}".as_bytes()),
    ];
    entries.iter().map(|(key, value)| ((*key).to_owned(), value.to_vec())).collect()
}

/// Returns the API path of a key.
fn path_of(key: &str) -> String {
    let escaped: String = key.bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("/v1/kv/{escaped}")
}

#[test]
fn key_prefix_is_exported_and_imported_byte_for_byte() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    for (key, value) in odd_entries() {
        agent.put_ok(&format!("{}?flags=42", path_of(&key)), value);
    }
    let downloads = tempfile::tempdir().expect("a directory");
    browser.download_to(downloads.path());
    browser.open("/ui/dc1/kv/app/");
    browser.wait_for_text(&["windows 10 bytes", "binary 6 bytes"]);
    browser.click("Export");
    let file = downloads.path().join("app.json");
    let exported =
        wait_for("the exported file", || std::fs::read_to_string(&file).ok().filter(|text| text.ends_with(']')));
    assert_eq!(
        serde_json::from_str::<Value>(&exported).expect("JSON").as_array().map(Vec::len),
        Some(odd_entries().len())
    );

    agent.delete("/v1/kv/app/?recurse");
    agent.put_ok("/v1/kv/app/windows", "one\ntwo\n");
    browser.wait_for_text(&["windows 8 bytes"]);
    browser.wait_for_no_text(&["binary"]);
    browser.choose_file("Import…", &file);
    browser.wait_for_text(&["New: 6. Changed: 1. Unchanged: 0.", "Will overwrite: app/windows."]);
    browser.click("Import");
    browser.wait_for_text(&["Imported", "binary 6 bytes"]);
    for (key, value) in odd_entries() {
        assert_eq!(agent.get(&format!("{}?raw", path_of(&key))).body, value, "{key}");
        assert_eq!(agent.get(&path_of(&key)).json()[0]["Flags"], 42, "{key}");
    }
    // The CLI exports the same JSON.
    let by_command = agent.cli_ok(&["kv", "export", "app/"]);
    assert_eq!(
        serde_json::from_str::<Value>(&by_command).expect("JSON"),
        serde_json::from_str::<Value>(&exported).expect("JSON")
    );
}

#[test]
fn locks_and_sessions_link_to_each_other() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let session = agent.put_ok("/v1/session/create", r#"{"Name": "backup"}"#).json();
    let id = session["ID"].as_str().expect("an id");
    agent.put_ok("/v1/kv/jobs/nightly/state", "waits for the tape");
    agent.put_ok(&format!("/v1/kv/jobs/leader?acquire={id}"), "node1");
    browser.open("/ui/dc1/kv/jobs/");
    browser.wait_for_text(&["nightly/ 1 key, 18 bytes", "leader 5 bytes locked by backup on node1"]);
    browser.click("backup on node1");
    browser.wait_for_text(&["1 session backup", "jobs/leader"]);
    browser.click("jobs/leader");
    browser.wait_for_text(&["text, 5 bytes", "locked by backup on node1"]);

    browser.open("/ui/dc1/kv?filter=TAPE");
    browser.wait_for_text(&["No key at this level matches"]);
    browser.click("Search names and values of 2 keys under this prefix");
    browser.wait_for_text(&["1 key with “TAPE”", "jobs/nightly/state waits for the tape"]);
}

#[test]
fn auth_method_login_and_logout() {
    let agent = dev().acl().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let signer = Signer::new();
    let config = json!({ "JWTValidationPubKeys": [signer.pem()], "JWTSupportedAlgs": ["ES256"], "BoundIssuer": "https://people.example", "BoundAudiences": ["tribune"],
        "ClaimMappings": { "name": "person" } });
    let method = json!({ "Name": "people", "Type": "jwt", "Config": config });
    agent.put_ok("/v1/acl/auth-method", method.to_string());
    agent.put_ok("/v1/acl/policy", r#"{"Name": "reader", "Rules": "key_prefix \"\" { policy = \"read\" }"}"#);
    let rule = json!({ "AuthMethod": "people", "BindType": "policy", "BindName": "reader" });
    agent.put_ok("/v1/acl/binding-rule", rule.to_string());
    agent.put_ok("/v1/kv/colour", "blue");
    let claims =
        json!({ "iss": "https://people.example", "aud": "tribune", "name": "anna", "iat": now(), "exp": now() + 600 });

    browser.open("/ui/dc1/kv/colour");
    browser.click("Use an auth method");
    browser.fill("Auth method", "people");
    browser.fill("Bearer token, for example a JWT", &Signer::new().token(&claims));
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["Log in"]);
    wait_until("an error message", || {
        browser.run("return document.querySelector('[role=alert]')?.innerText ?? ''", json!([])) != ""
    });
    browser.fill("Bearer token, for example a JWT", &signer.token(&claims));
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["text, 4 bytes", "blue"]);
    let tokens = || agent.get("/v1/acl/tokens?authmethod=people").json().as_array().map(Vec::len);
    assert_eq!(tokens(), Some(1));
    browser.run("document.querySelector('.account').click()", json!([]));
    browser.wait_for_text(&["Issued by people"]);
    browser.click("Log out");
    browser.wait_for_text(&["lacks permission 'key:read'"]);
    assert_eq!(tokens(), Some(0), "logout deletes the login token");
}
