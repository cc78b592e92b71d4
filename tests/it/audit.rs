//! The audit log (`docs/audit.md`).

use crate::support::cluster::*;
use crate::support::*;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Returns an audit configuration that writes to `audit.json` in `dir`.
fn audit_config(dir: &Path, extra: &str) -> String {
    let path = dir.join("audit.json");
    format!(
        "audit {{ enabled = true {extra} sink \"main\" {{ type = \"file\" format = \"json\" path = {path:?}
            delivery_guarantee = \"best-effort\" mode = \"0600\" rotate_duration = \"1h\" }} }}"
    )
}

fn lines(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// Returns the audit entries for an endpoint.
fn entries_for(path: &Path, endpoint: &str) -> Vec<Value> {
    lines(path).into_iter().filter(|line| line["payload"]["request"]["endpoint"] == endpoint).collect()
}

fn stages(lines: &[Value]) -> Vec<&str> {
    lines.iter().map(|line| line["payload"]["stage"].as_str().unwrap_or("")).collect()
}

#[test]
fn writes_and_denied_requests_are_audited() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.json");
    let config = audit_config(dir.path(), "") + " http_config { block_endpoints = [\"/v1/agent/host\"] }";
    let agent = dev().dir(dir.path()).file("audit.hcl", &config).start();
    let token = "1fd0bd2c-89a4-4a30-9f52-audit-token";
    let headers = [("X-Consul-Token", token), ("User-Agent", "a test")];
    let response = agent.send_with("PUT", &format!("/v1/kv/some/key?flags=7&token={token}"), &headers, "a value");
    assert_eq!(response.status, 200);
    agent.get("/v1/kv/some/key");
    assert_eq!(agent.get("/v1/agent/host").status, 403);
    let conflict = agent.put(&format!("/v1/kv/b?cas=1&acquire=x&token={token}"), "x");
    assert_eq!(conflict.status, 400);

    let key_entries = entries_for(&path, "/v1/kv/some/key");
    assert_eq!(stages(&key_entries), ["OperationStart", "OperationComplete"], "reads are not audited");
    let (start, end) = (&key_entries[0]["payload"], &key_entries[1]["payload"]);
    assert_eq!(key_entries[0]["event_type"], "audit");
    assert_eq!((&start["type"], &start["version"]), (&"HTTPEvent".into(), &"1".into()));
    assert_eq!(start["request"]["operation"], "PUT");
    assert_eq!(start["request"]["user_agent"], "a test");
    assert_eq!(start["request"]["host"], agent.http_address().as_str());
    assert_eq!(start["request"]["query_params"], serde_json::json!({"flags": ["7"]}), "without the token");
    let from = start["request"]["remote_addr"].as_str().expect("an address");
    assert!(from.parse::<std::net::SocketAddr>().is_ok(), "{from}");
    assert!(start["auth"]["accessor_id"].is_string());
    assert!(key_entries[0]["created_at"].as_str().is_some_and(|time| time.len() > 20 && time.contains('T')));
    assert_eq!((&start["id"], end["response"]["status"].as_str()), (&end["id"], Some("200")));
    assert!(end["response"].get("error").is_none());

    let denied = entries_for(&path, "/v1/agent/host");
    assert_eq!(stages(&denied), ["OperationComplete"]);
    assert_eq!(denied[0]["payload"]["response"]["status"], "403");
    let rejected = entries_for(&path, "/v1/kv/b");
    assert_eq!(rejected[1]["payload"]["response"]["status"], "400");
    let error = rejected[1]["payload"]["response"]["error"].as_str().expect("an error");
    assert!(error.contains("token=<hidden>"), "the token is redacted in the error: {error}");
    assert!(!fs::read_to_string(&path).expect("a file").contains(token));
    assert_eq!(fs::metadata(&path).expect("a file").permissions().mode() & 0o777, 0o600);
}

#[test]
fn rpc_calls_are_audited_unless_disabled() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.json");
    let cluster = cluster_with(1, |builder| builder.dir(dir.path()).file("audit.hcl", &audit_config(dir.path(), "")));
    let client = cluster.start_client("c1");
    client.put_ok("/v1/kv/through/client", "x");
    client.get("/v1/kv/through/client");
    let applied = entries_for(&path, "KVS.Apply");
    assert_eq!(stages(&applied[..2]), ["OperationStart", "OperationComplete"]);
    let (start, end) = (&applied[0]["payload"], &applied[1]["payload"]);
    assert_eq!((&start["type"], &start["request"]["operation"]), (&"RPCEvent".into(), &"write".into()));
    let from = start["request"]["remote_addr"].as_str().expect("an address");
    assert!(from.starts_with(&format!("{}:", client.address)), "{from}");
    assert_eq!(end["response"]["status"], "ok");
    assert!(entries_for(&path, "KVS.Get").is_empty(), "reads are not audited");

    let server = &cluster.servers[0];
    server.write_config("audit.hcl", &audit_config(dir.path(), "rpc_enabled = false include_reads = true"));
    server.cli_ok(&["reload"]);
    let before = entries_for(&path, "KVS.Apply").len();
    client.put_ok("/v1/kv/through/client", "y");
    assert_eq!(entries_for(&path, "KVS.Apply").len(), before);
    server.get("/v1/kv/through/client");
    assert_eq!(
        stages(&entries_for(&path, "/v1/kv/through/client")),
        ["OperationStart", "OperationComplete"],
        "reads too"
    );

    server.write_config("audit.hcl", "");
    server.cli_ok(&["reload"]);
    let lines_before = lines(&path).len();
    server.put_ok("/v1/kv/unseen", "x");
    assert_eq!(lines(&path).len(), lines_before, "auditing is disabled");
}

#[test]
fn audit_files_rotate_by_size_and_old_ones_are_pruned() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = audit_config(dir.path(), "")
        .replace("rotate_duration", "rotate_bytes = 2000 rotate_max_files = 3 rotate_duration");
    let agent = dev().dir(dir.path()).file("audit.hcl", &config).start();
    for number in 0..50 {
        agent.put_ok(&format!("/v1/kv/{number}"), "x");
    }
    let entries = fs::read_dir(dir.path()).expect("a directory").flatten();
    let names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    let files: Vec<&String> = names.iter().filter(|name| name.starts_with("audit")).collect();
    assert_eq!(files.len(), 4, "the active file and three rotated ones: {files:?}");
    for file in files {
        let path = dir.path().join(file);
        assert!(fs::metadata(&path).expect("a file").len() < 4000);
        lines(&path);
    }
}

#[test]
fn unwritable_sink_fails_startup_and_is_logged_once_at_runtime() {
    let config = "audit { enabled = true sink \"s\" { type = \"file\" path = \"/nonexistent/audit.json\" } }";
    let mut rejected = dev().file("audit.hcl", config).no_wait().start();
    assert_eq!(rejected.wait_exit(), Some(1));
    let text =
        "failed to start the audit log: audit sink \\\"s\\\": open /nonexistent/audit.json: no such file or directory";
    assert!(rejected.log().contains(text), "{}", rejected.log());

    let config = "telemetry { prometheus_retention_time = \"10m\" }
        audit { enabled = true sink \"full\" { type = \"file\" path = \"/dev/full\" rotate_duration = \"0s\" } }";
    let agent = dev().file("audit.hcl", config).start();
    for _ in 0..5 {
        agent.put_ok("/v1/kv/a", "the agent goes on");
    }
    let log = agent.log();
    let warnings = log.lines().filter(|line| line.contains("failed to write audit log")).count();
    assert_eq!(warnings, 1, "{log}");
    let metrics = agent.get("/v1/agent/metrics?format=prometheus").text();
    let count = metrics.lines().find_map(|line| line.strip_prefix("consul_audit_sink_failed{sink=\"full\"} "));
    assert!(count.is_some_and(|count| count.parse::<f64>().is_ok_and(|count| count >= 10.0)), "{metrics}");
    agent
        .write_config("audit.hcl", "audit { enabled = true sink \"s\" { type = \"file\" path = \"/nonexistent/a\" } }");
    let reload = agent.cli(&["reload"]);
    assert!(stderr(&reload).contains("open /nonexistent/a: no such file or directory"), "{}", stderr(&reload));
}

#[test]
fn invalid_audit_config_is_rejected() {
    let cases = [
        ("audit { enabled = true }", "audit.enabled needs at least one sink"),
        ("audit { sink \"s\" { path = \"/tmp/x\" } }", "audit.sink[\"s\"].type: invalid value \"\", must be \"file\""),
        (
            "audit { sink \"s\" { type = \"socket\" path = \"/tmp/x\" } }",
            "audit.sink[\"s\"].type: invalid value \"socket\", must be \"file\"",
        ),
        ("audit { sink \"s\" { type = \"file\" } }", "audit.sink[\"s\"].path cannot be empty"),
        (
            "audit { sink \"s\" { type = \"file\" path = \"/tmp/x\" format = \"xml\" } }",
            "audit.sink[\"s\"].format: invalid value \"xml\", must be \"json\"",
        ),
        (
            "audit { sink \"s\" { type = \"file\" path = \"/tmp/x\" delivery_guarantee = \"always\" } }",
            "audit.sink[\"s\"].delivery_guarantee: invalid value \"always\", must be \"best-effort\"",
        ),
        (
            "audit { sink \"s\" { type = \"file\" path = \"/tmp/x\" mode = \"0999\" } }",
            "audit.sink[\"s\"].mode: invalid file mode \"0999\"",
        ),
        (
            "audit { sink \"s\" { type = \"file\" path = \"/tmp/x\" rotate_duration = \"soon\" } }",
            "audit.sink[\"s\"].rotate_duration: invalid duration: \"soon\"",
        ),
    ];
    let dir = tempfile::tempdir().expect("a directory");
    for (config, text) in cases {
        let file = dir.path().join("audit.hcl");
        fs::write(&file, format!("data_dir = \"/tmp\" {config}")).expect("written");
        let output = run_cli(BINARY, &["validate", &file.to_string_lossy()], &[], b"");
        assert!(stderr(&output).contains(text), "{config}: {}{}", stderr(&output), stdout(&output));
    }
    let two = "data_dir = \"/tmp\" bind_addr = \"127.0.0.1\" audit { enabled = true
        sink \"a\" { type = \"file\" path = \"/tmp/a\" } sink \"b\" { type = \"file\" path = \"/tmp/b\" } }";
    let file = dir.path().join("two.hcl");
    fs::write(&file, two).expect("written");
    let output = run_cli(BINARY, &["validate", &file.to_string_lossy()], &[], b"");
    assert!(output.status.success(), "{}{}", stderr(&output), stdout(&output));
}

#[test]
fn audit_entries_identify_callers_by_accessor_id() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.json");
    let secret = "6b1f2a52-3c1c-4b1a-9d7e-0d1c3f5e7a90";
    let acl =
        format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {secret:?} }} }}");
    let agent =
        dev().dir(dir.path()).file("audit.hcl", &audit_config(dir.path(), "")).file("acl.hcl", &acl).no_wait().start();
    let send_as = |secret: &str, method: &str, target: &str| {
        request(&agent.http_address(), method, target, &[("X-Consul-Token", secret)], b"x")
    };
    let self_token = wait_for("the token to be known", || {
        send_as(secret, "GET", "/v1/acl/token/self").ok().filter(|response| response.status == 200)
    });
    let accessor = self_token.json()["AccessorID"].as_str().expect("an accessor").to_owned();
    let accessors = |endpoint: &str| -> Vec<(String, String)> {
        let text = |line: &Value, pointer: &str| line.pointer(pointer).and_then(Value::as_str).unwrap_or("").to_owned();
        let stage_and_accessor = |line: &Value| (text(line, "/payload/stage"), text(line, "/payload/auth/accessor_id"));
        entries_for(&path, endpoint).iter().map(stage_and_accessor).collect()
    };
    let both_stages = |accessor_id: &str| {
        ["OperationStart", "OperationComplete"].map(|stage| (stage.to_owned(), accessor_id.to_owned()))
    };

    wait_until("a leader", || send_as(secret, "PUT", "/v1/kv/mine").is_ok_and(|response| response.status == 200));
    assert_eq!(accessors("/v1/kv/mine")[..2], both_stages(&accessor));
    assert_eq!(send_as("", "PUT", "/v1/kv/anonymous").expect("a response").status, 403);
    assert_eq!(accessors("/v1/kv/anonymous"), both_stages("00000000-0000-0000-0000-000000000002"));
    let unknown_secret = "00000000-1111-2222-3333-444444444444";
    assert_eq!(send_as(unknown_secret, "PUT", "/v1/kv/unknown").expect("a response").status, 403);
    assert_eq!(accessors("/v1/kv/unknown"), both_stages("unknown"));
    assert_eq!(send_as("", "GET", "/v1/agent/self").expect("a response").status, 403);
    let denied = [("OperationComplete".to_owned(), "00000000-0000-0000-0000-000000000002".to_owned())];
    assert_eq!(accessors("/v1/agent/self"), denied, "a denied read");
    let text = fs::read_to_string(&path).expect("a file");
    assert!(!text.contains(secret) && !text.contains(unknown_secret), "{text}");
}
