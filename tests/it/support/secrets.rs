//! Detects secrets that leak into agent logs.
//!
//! Secrets in configurations, arguments, requests and responses are recorded automatically. When an
//! agent stops, its logs are searched for every secret recorded in this process so far.

use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Shorter strings would cause false positives.
const MIN_SECRET_LEN: usize = 16;

/// Configuration keys whose values are secrets.
const KEYS: [&str; 15] = [
    "encrypt",
    "token",
    "agent",
    "agent_master",
    "agent_recovery",
    "acl_token",
    "acl_agent_token",
    "acl_master_token",
    "config_file_service_registration",
    "default",
    "dns",
    "initial_management",
    "intro_token",
    "master",
    "replication",
];

/// JSON fields whose values are secrets. The keyring's `Key` is recognized by its endpoint instead.
const FIELDS: [&str; 3] = ["SecretID", "Token", "BearerToken"];

static RECORDED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Records a secret.
pub fn record(secret: &str) {
    let secret = secret.trim();
    if secret.len() >= MIN_SECRET_LEN {
        RECORDED.lock().insert(secret.to_owned());
    }
}

/// Records the secrets in an HCL or JSON configuration, or in a command-line argument.
pub fn record_config(text: &str) {
    for flag in ["-encrypt=", "-token="] {
        if let Some(secret) = text.strip_prefix(flag) {
            return record(secret);
        }
    }
    // After splitting on quotes, the odd parts are the quoted strings.
    let parts: Vec<&str> = text.split('"').collect();
    for (at, value) in parts.iter().enumerate().skip(1).step_by(2) {
        let before = parts[at - 1].trim_end().trim_end_matches([':', '=']).trim_end();
        // The key is quoted in JSON and bare in HCL.
        let key = if before.is_empty() && at >= 2 { parts[at - 2] } else { before };
        let key = key.rsplit(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).next().unwrap_or("");
        if KEYS.contains(&key.to_ascii_lowercase().as_str()) && !value.contains([' ', '/', '$']) {
            record(value);
        }
    }
}

/// Records the secrets in a request.
pub fn record_request(target: &str, headers: &[(&str, &str)], body: &[u8]) {
    let query = target.split_once('?').map_or("", |(_, query)| query);
    for secret in query.split('&').filter_map(|pair| pair.strip_prefix("token=")) {
        record(secret);
    }
    for (name, value) in headers {
        if name.eq_ignore_ascii_case("x-consul-token") {
            record(value);
        }
        if name.eq_ignore_ascii_case("authorization") {
            record(value.rsplit(' ').next().unwrap_or(""));
        }
    }
    record_body(target, body);
}

/// Records the secrets in a JSON body.
pub fn record_body(target: &str, body: &[u8]) {
    if body.len() > 1 << 20 || !matches!(body.iter().find(|byte| !byte.is_ascii_whitespace()), Some(b'{' | b'[')) {
        return;
    }
    let Ok(value) = serde_json::from_slice::<Value>(body) else { return };
    if target.starts_with("/v1/operator/keyring")
        && let Some(key) = value["Key"].as_str()
    {
        record(key);
    }
    visit(&value);
}

fn visit(value: &Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::String(text) if FIELDS.contains(&name.as_str()) => record(text),
                    value => visit(value),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(visit),
        _ => {}
    }
}

/// Records the secrets in the arguments, environment and output of a command.
pub fn record_command(args: &[&str], env: &[(&str, &str)], output: &[u8]) {
    for arg in args {
        record_config(arg);
        for flag in ["-install=", "-use=", "-remove=", "--token=", "-secret="] {
            if let Some(secret) = arg.strip_prefix(flag) {
                record(secret);
            }
        }
    }
    for (name, value) in env {
        if name.ends_with("_TOKEN") {
            record(value);
        }
    }
    let text = String::from_utf8_lossy(output);
    if args.first() == Some(&"keygen") {
        record(&text);
    }
    for line in text.lines() {
        if let Some(secret) = line.trim_start().strip_prefix("SecretID:") {
            record(secret);
        }
    }
}

/// Returns each recorded secret that occurs in `text`, with the line that contains it.
pub fn found_in(text: &str) -> Vec<(String, String)> {
    let noted = RECORDED.lock();
    let leaked = noted.iter().filter(|secret| text.contains(secret.as_str()));
    leaked
        .map(|secret| {
            let line = text.lines().find(|line| line.contains(secret.as_str())).unwrap_or("");
            (secret.clone(), line.to_owned())
        })
        .collect()
}

/// Searches an agent's directory for leaked secrets: its captured output, `*.log` and `audit*`.
pub fn found_in_logs(dir: &Path) -> Vec<(String, String)> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let is_log = |path: &Path| {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        path.is_file() && (name == "log" || name.ends_with(".log") || name.starts_with("audit"))
    };
    let logs = entries.flatten().map(|entry| entry.path()).filter(|path| is_log(path));
    logs.flat_map(|path| found_in(&String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()))).collect()
}

#[test]
fn secrets_in_configs_requests_and_commands_are_recorded() {
    let test_secret = |name: &str| format!("{name}-of-this-one-test");
    record_config(&format!("encrypt = \"{}\"", test_secret("gossip-key")));
    record_config(&format!(
        r#"{{"acl": {{"tokens": {{"agent": "{}", "x": "{}"}}}}}}"#,
        test_secret("json"),
        test_secret("other")
    ));
    record_config(&format!("acl {{ tokens {{ default = \"{}\" }} }}", test_secret("block")));
    record_config(&format!("-encrypt={}", test_secret("argument")));
    let header = test_secret("header");
    let bearer = format!("Bearer {}", test_secret("bearer"));
    let headers = [("X-Consul-Token", header.as_str()), ("Authorization", bearer.as_str())];
    record_request(&format!("/v1/kv/a?stale&token={}", test_secret("param")), &headers, b"");
    record_body(
        "/v1/acl/token",
        format!(r#"[{{"SecretID":"{}","AccessorID":"{}"}}]"#, test_secret("body"), test_secret("id")).as_bytes(),
    );
    record_command(
        &["acl", "bootstrap"],
        &[],
        format!("AccessorID:  x\nSecretID:    {}\n", test_secret("output")).as_bytes(),
    );
    let names = ["gossip-key", "json", "block", "argument", "header", "bearer", "param", "body", "output"];
    for name in names {
        assert_eq!(found_in(&test_secret(name)).len(), 1, "{name}");
    }
    for name in ["other", "id"] {
        assert!(found_in(&test_secret(name)).is_empty(), "{name} is no secret");
    }
}
