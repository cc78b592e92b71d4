//! CLI commands against a running agent: stdout, stderr and exit codes.

use crate::support::{TestAgent, dev, run_cli, stderr, stdout, wait_until};
use serde_json::json;
use std::process::Output;

fn ok(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(0), "stdout: {}\nstderr: {}", stdout(output), stderr(output));
    stdout(output)
}

fn fails(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "stdout: {}\nstderr: {}", stdout(output), stderr(output));
    assert_eq!(stdout(output), "");
    stderr(output)
}

fn agent() -> TestAgent {
    dev().start()
}

#[test]
fn keys_are_written_read_listed_and_deleted() {
    let agent = agent();
    assert_eq!(ok(&agent.cli(&["kv", "put", "app/a", "5"])), "Success! Data written to: app/a\n");
    assert_eq!(ok(&agent.cli(&["kv", "get", "/app/a"])), "5\n");
    assert_eq!(
        ok(&agent.cli_with_stdin(&["kv", "put", "-flags=0x10", "app/b/c", "-"], b"line\n")),
        "Success! Data written to: app/b/c\n"
    );
    assert_eq!(ok(&agent.cli(&["kv", "get", "-keys", "app/"])), "app/a\napp/b/\n");
    assert_eq!(ok(&agent.cli(&["kv", "get", "-recurse", "-base64", "app"])), "app/a:NQ==\napp/b/c:bGluZQo=\n");
    let table = ok(&agent.cli(&["kv", "get", "-detailed", "app/b/c"]));
    assert!(table.contains("\nFlags            16\nKey              app/b/c\n"), "{table}");
    assert!(table.ends_with("\nSession          -\nValue            line\n\n"), "{table}");
    assert_eq!(
        fails(&agent.cli(&["kv", "put", "-cas", "-modify-index=0", "app/a", "6"]), 1),
        "Error! Did not write to app/a: CAS performed with index=0 and key already exists.\n"
    );
    assert_eq!(ok(&agent.cli(&["kv", "delete", "-recurse", "app/"])), "Success! Deleted keys with prefix: app/\n");
    assert_eq!(fails(&agent.cli(&["kv", "get", "app/a"]), 1), "Error! No key exists at: app/a\n");
}

#[test]
fn kv_get_contains_searches_key_names() {
    let agent = agent();
    for key in ["app/web/Timeout", "app/web/color", "timeout"] {
        ok(&agent.cli(&["kv", "put", key, "1"]));
    }
    assert_eq!(ok(&agent.cli(&["kv", "get", "-keys", "-contains=timeout WEB"])), "app/web/Timeout\n");
    assert_eq!(ok(&agent.cli(&["kv", "get", "-keys", "-contains=nothing", "app/"])), "");
    let alone = fails(&agent.cli(&["kv", "get", "-contains=web", "app/"]), 1);
    assert!(alone.contains("-contains requires -keys"), "{alone}");
    let long = fails(&agent.cli(&["kv", "get", "-keys", &format!("-contains={}", "x".repeat(300))]), 1);
    assert!(long.contains("400 (Invalid contains: longer than 256 bytes)"), "{long}");
    let unsafe_delete = agent.delete("/v1/kv/app/?recurse&contains=color");
    assert_eq!((unsafe_delete.status, agent.get("/v1/kv/?keys").json().as_array().map(Vec::len)), (400, Some(3)));
}

#[test]
fn health_command_reports_problems_and_sets_the_exit_code() {
    let agent = agent();
    let register = |status: &str| {
        let check = format!(
            r#"{{"Name":"responds","CheckID":"c","ServiceID":"web","Status":"{status}","Output":"503\nmore"}}"#
        );
        let body = format!(r#"{{"Node":"web-1","Address":"10.0.0.7","Service":{{"Service":"web"}},"Check":{check}}}"#);
        agent.put_ok("/v1/catalog/register", body);
    };
    register("passing");
    wait_until("a healthy datacenter", || agent.cli(&["health"]).status.code() == Some(0));
    let healthy = ok(&agent.cli(&["health"]));
    assert!(healthy.starts_with("dc1: 1 of 1 server healthy, led by node1 for "), "{healthy}");
    assert!(healthy.ends_with("2 of 2 instances healthy\n\nNo problems found.\n"), "{healthy}");
    register("critical");
    let broken = agent.cli(&["health", "web"]);
    assert_eq!((broken.status.code(), stderr(&broken).as_str()), (Some(2), ""));
    let reported = stdout(&broken);
    assert!(
        reported.contains("\ncritical  web, 1 of 1 instance: responds, for ") && reported.ends_with("web-1: 503\n"),
        "{reported}"
    );
    assert_eq!(agent.cli(&["health", "consul"]).status.code(), Some(0), "the consul service is healthy");
    let json: serde_json::Value = serde_json::from_str(&stdout(&agent.cli(&["health", "-format=json"]))).expect("JSON");
    assert_eq!(json["Problems"][0]["Places"][0]["Output"], "503");
    assert!(fails(&agent.cli(&["health", "nothing"]), 1).contains("Service \"nothing\" does not exist"));
}

#[test]
fn an_export_is_imported_below_another_prefix() {
    let agent = agent();
    ok(&agent.cli(&["kv", "put", "-flags=7", "tree/a", "1"]));
    let export = ok(&agent.cli(&["kv", "export", "tree"]));
    assert_eq!(export, "[\n\t{\n\t\t\"key\": \"tree/a\",\n\t\t\"flags\": 7,\n\t\t\"value\": \"MQ==\"\n\t}\n]\n");
    let imported = agent.cli_with_stdin(&["kv", "import", "-prefix=copy", "-"], export.as_bytes());
    assert_eq!(ok(&imported), "Imported: copy/tree/a\n");
    assert_eq!(ok(&agent.cli(&["kv", "get", "copy/tree/a"])), "1\n");
}

#[test]
fn services_are_registered_and_deregistered_from_a_file() {
    let agent = agent();
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("redis01_service.hcl");
    let text = r#"service { name = "redis01" port = 6379 tags = ["primary"] checks = [{ id = "redis", tcp = "127.0.0.1:1", interval = "10s" }] }"#;
    std::fs::write(&file, text).expect("write");
    let file = file.to_string_lossy().into_owned();
    assert_eq!(ok(&agent.cli(&["services", "register", &file])), "Registered service: redis01\n");
    wait_until("the service is in the catalog", || {
        stdout(&agent.cli(&["catalog", "services", "-tags"])).contains("redis01      primary")
    });
    let nodes = ok(&agent.cli(&["catalog", "nodes", "-service=redis01"]));
    assert!(nodes.starts_with("Node   ID        Address"), "{nodes}");
    assert_eq!(ok(&agent.cli(&["services", "deregister", &file])), "Deregistered service: redis01\n");
    let unknown = fails(&agent.cli(&["services", "deregister", "-id=redis01"]), 1);
    assert!(unknown.contains("404 (Unknown service ID \"redis01\""), "{unknown}");
    let no_file = fails(&agent.cli(&["services", "deregister", "redis01"]), 1);
    assert!(no_file.ends_with("\nArguments must be files. To name a service directly, use -id=redis01\n"), "{no_file}");
}

#[test]
fn escape_sequences_in_names_are_not_printed() {
    let agent = agent();
    let name = "web\u{1b}[2J";
    agent.put_ok(
        "/v1/catalog/register",
        json!({ "Node": name, "Address": "10.0.0.1", "Service": { "Service": name } }).to_string(),
    );
    // Config entries reject such names, but a wildcard expands to names from the catalog.
    let exported = json!([{ "Name": "*", "Consumers": [{ "Peer": "east" }] }]);
    agent.put_ok(
        "/v1/config",
        json!({ "Kind": "exported-services", "Name": "default", "Services": exported }).to_string(),
    );
    for command in [
        &["catalog", "services"][..],
        &["catalog", "services", "-tags"],
        &["catalog", "nodes"],
        &["catalog", "nodes", "-format=json"],
        &["services", "exported-services"],
    ] {
        let text = ok(&agent.cli(command));
        assert!(text.contains("[2J") && !text.contains('\u{1b}'), "{command:?}: {text:?}");
    }
}

#[test]
fn maintenance_is_entered_shown_and_left() {
    let agent = agent();
    assert_eq!(ok(&agent.cli(&["maint", "-enable", "-reason", "disk swap"])), "Node maintenance is now enabled\n");
    assert_eq!(ok(&agent.cli(&["maint"])), "Node:\n  Name:   node1\n  Reason: disk swap\n\n");
    assert_eq!(ok(&agent.cli(&["maint", "-disable"])), "Node maintenance is now disabled\n");
    assert_eq!(ok(&agent.cli(&["maint"])), "");
}

#[test]
fn a_watch_prints_once_or_runs_a_child_per_change() {
    let agent = agent();
    assert_eq!(ok(&agent.cli(&["watch", "-type=key", "-key=nosuch"])), "null\n");
    ok(&agent.cli(&["kv", "put", "w", "1"]));
    let child = agent.cli(&["watch", "-type=key", "-key=w", "cat; test -n \"$CONSUL_INDEX\"; exit 3"]);
    assert_eq!(child.status.code(), Some(1));
    assert!(stdout(&child).starts_with("{\"Key\":\"w\",\"CreateIndex\":"), "{}", stdout(&child));
    assert_eq!(stderr(&child), "Error executing handler: exit status 3\n");
}

#[test]
fn a_snapshot_is_saved_inspected_decoded_and_restored() {
    let agent = agent();
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("backup.snap").to_string_lossy().into_owned();
    ok(&agent.cli(&["kv", "put", "kept", "1"]));
    assert!(ok(&agent.cli(&["snapshot", "save", &file])).starts_with("Saved and verified snapshot to index "));
    assert!(!std::path::Path::new(&format!("{file}.unverified")).exists());
    let inspected = ok(&agent.cli(&["snapshot", "inspect", "-kvdetails", &file]));
    assert!(inspected.starts_with(" ID           "), "{inspected}");
    assert!(inspected.contains("\n kept          1          "), "{inspected}");
    let decoded = ok(&agent.cli(&["snapshot", "decode", &file]));
    assert!(
        decoded.lines().any(|line| line.contains("\"Key\":\"kept\"") && line.ends_with("\"Type\":\"KVS\"}")),
        "{decoded}"
    );
    ok(&agent.cli(&["kv", "put", "kept", "2"]));
    assert_eq!(ok(&agent.cli(&["snapshot", "restore", &file])), "Restored snapshot\n");
    wait_until("the old value is back", || stdout(&agent.cli(&["kv", "get", "kept"])) == "1\n");
    std::fs::write(&file, b"garbage").expect("write");
    let corrupt = fails(&agent.cli(&["snapshot", "restore", &file]), 1);
    assert!(corrupt.starts_with("Error restoring snapshot: Unexpected response code: 500 ("), "{corrupt}");
}

#[test]
fn snapshot_commands_support_pipes_and_preserve_symlinks() {
    let agent = agent();
    ok(&agent.cli(&["kv", "put", "kept", "1"]));
    let saved = agent.cli(&["snapshot", "save", "-"]);
    assert_eq!(saved.status.code(), Some(0));
    assert!(stderr(&saved).starts_with("Saved and verified snapshot to index "), "{}", stderr(&saved));
    let archive = saved.stdout;
    assert!(archive.starts_with(&[0x1f, 0x8b]), "an archive and nothing else");
    assert!(ok(&agent.cli_with_stdin(&["snapshot", "inspect", "-"], &archive)).starts_with(" ID           "));
    assert!(ok(&agent.cli_with_stdin(&["snapshot", "decode", "-"], &archive)).contains("\"Key\":\"kept\""));
    ok(&agent.cli(&["kv", "put", "kept", "2"]));
    assert_eq!(ok(&agent.cli_with_stdin(&["snapshot", "restore", "-"], &archive)), "Restored snapshot\n");
    wait_until("the old value is back", || stdout(&agent.cli(&["kv", "get", "kept"])) == "1\n");

    let directory = tempfile::tempdir().expect("temporary directory");
    let path = |name: &str| directory.path().join(name);
    std::os::unix::fs::symlink("real.snap", path("link.snap")).expect("a link");
    ok(&agent.cli(&["snapshot", "save", &path("link.snap").to_string_lossy()]));
    assert!(path("link.snap").is_symlink() && path("real.snap").is_file());
    let error = fails(&agent.cli(&["snapshot", "save", &directory.path().to_string_lossy()]), 1);
    assert!(error.contains("is a directory"), "{error}");
    assert_eq!(std::fs::read_dir(directory.path()).expect("reads").count(), 2, "nothing else is left");
}

#[test]
fn members_info_raft_and_rtt_describe_the_cluster() {
    let agent = agent();
    let members = ok(&agent.cli(&["members"]));
    assert!(members.starts_with("Node   Address"), "{members}");
    assert!(
        members.lines().nth(1).is_some_and(|line| line.starts_with("node1  ") && line.ends_with("default    <all>")),
        "{members}"
    );
    assert_eq!(fails(&agent.cli(&["members", "-status=failed"]), 2), "");
    let info = ok(&agent.cli(&["info"]));
    assert!(info.starts_with("agent:\n\tcheck_monitors = 0\n"), "{info}");
    let peers = ok(&agent.cli(&["operator", "raft", "list-peers"]));
    assert!(
        peers.lines().nth(1).is_some_and(|line| line.starts_with("node1  ") && line.contains("  leader  true   3  ")),
        "{peers}"
    );
    assert_eq!(ok(&agent.cli(&["catalog", "datacenters"])), "dc1\n");
    agent.put_ok(
        "/v1/coordinate/update",
        r#"{"Node":"node1","Coord":{"Vec":[0,0,0,0,0,0,0,0],"Error":1.5,"Height":0.00001}}"#,
    );
    let estimate = "Estimated node1 <-> node1 rtt: 0.020 ms (using LAN coordinates)\n";
    wait_until("the coordinate is known", || stdout(&agent.cli(&["rtt", "node1"])) == estimate);
    assert_eq!(fails(&agent.cli(&["rtt", "nosuch"]), 1), "Could not find a coordinate for node \"nosuch\"\n");
}

#[test]
fn table_commands_support_json_format() {
    let agent = agent();
    ok(&agent.cli(&["kv", "put", "a/b", "1"]));
    ok(&agent.cli(&["maint", "-enable", "-reason=disk"]));
    // (arguments, JSON pointer, expected value)
    let cases: [(&[&str], &str, &str); 11] = [
        (&["members"], "/0/Name", "node1"),
        (&["info"], "/agent/check_monitors", "0"),
        (&["operator", "raft", "list-peers"], "/Servers/0/Node", "node1"),
        (&["catalog", "datacenters"], "/0", "dc1"),
        (&["catalog", "nodes"], "/0/Node", "node1"),
        (&["catalog", "services"], "/consul", "[]"),
        (&["kv", "get"], "/Key", "a/b"),
        (&["kv", "get", "-keys"], "/0", "a/b"),
        (&["kv", "get", "-recurse"], "/0/Value", "MQ=="),
        (&["maint"], "/0/Notes", "disk"),
        (&["version"], "/RPC/Default", "2"),
    ];
    for (args, pointer, expected) in cases {
        let trailing_args: &[&str] = if args[0] == "kv" { &["-format=json", "a/b"] } else { &["-format=json"] };
        let args = [args, trailing_args].concat();
        wait_until("the expected JSON value", || {
            let actual = serde_json::from_str(&stdout(&agent.cli(&args))).unwrap_or(serde_json::Value::Null);
            let actual =
                actual.pointer(pointer).map(|actual| actual.as_str().map_or(actual.to_string(), str::to_owned));
            actual.as_deref() == Some(expected)
        });
    }
    assert_eq!(fails(&agent.cli(&["members", "-format=xml"]), 1), "Unknown format: xml\n");
}

#[test]
fn leave_stops_the_agent_with_exit_code_0() {
    let mut agent = agent();
    assert_eq!(ok(&agent.cli(&["leave"])), "Graceful leave complete\n");
    assert_eq!(agent.wait_exit(), Some(0));
}

#[test]
fn connection_error_explains_how_to_start_an_agent() {
    let output = run_cli(crate::support::BINARY, &["kv", "get", "-http-addr=127.0.0.1:1", "a"], &[], b"");
    let expected = "Error querying Consul agent: Get \"http://127.0.0.1:1/v1/kv/a\": dial tcp 127.0.0.1:1: connect: connection refused\n";
    let printed = fails(&output, 1);
    let advice = printed.strip_prefix(expected).unwrap_or_else(|| panic!("{printed}"));
    assert!(advice.starts_with("No agent is listening at that address. Start a development agent"), "{advice}");
    assert_eq!(advice.lines().count(), 1);
}
