//! Config entries, discovery chains and intentions through the HTTP API and the CLI.

use crate::support::cluster::*;
use crate::support::tls::{TestCa, Validity};
use crate::support::*;
use serde_json::{Value, json};

/// Starts an agent and waits for its CA, which discovery chains and intentions need.
fn start_with_ca(agent: AgentBuilder) -> TestAgent {
    let agent = agent.start();
    wait_until("the CA", || {
        agent.try_get_json("/v1/connect/ca/roots")["ActiveRootID"].as_str().is_some_and(|id| !id.is_empty())
    });
    agent
}

fn write(agent: &TestAgent, entry: Value) {
    assert_eq!(agent.put_ok("/v1/config", entry.to_string()).text(), "true");
}

#[test]
fn entries_are_written_read_listed_and_deleted_by_command() {
    let agent = dev().start();
    let file = agent.dir.join("web.hcl");
    std::fs::write(&file, "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\n").expect("written");
    let file = file.to_str().expect("a path");
    assert_eq!(agent.cli_ok(&["config", "write", file]), "Config entry written: service-defaults/web\n");
    let entry_json = agent.cli_ok(&["config", "read", "-kind=service-defaults", "-name=web"]);
    assert!(
        entry_json.starts_with(
            "{\n    \"Kind\": \"service-defaults\",\n    \"Name\": \"web\",\n    \"Protocol\": \"http\",\n"
        ),
        "{entry_json}"
    );
    assert_eq!(agent.cli_ok(&["config", "list", "-kind=service-defaults"]), "web\n");
    let stored: Value = serde_json::from_str(&entry_json).expect("JSON");
    let index = format!("-modify-index={}", stored["ModifyIndex"]);

    std::fs::write(file, "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http2\"\n").expect("written");
    let rejected = agent.cli(&["config", "write", "-cas", file]);
    assert_eq!(
        (rejected.status.code(), stderr(&rejected)),
        (Some(1), "Config entry not updated: service-defaults/web\n".into())
    );
    let json = br#"{"kind":"service-defaults","name":"web","protocol":"grpc"}"#;
    assert_eq!(
        stdout(&agent.cli_with_stdin(&["config", "write", "-cas", &index, "-"], json)),
        "Config entry written: service-defaults/web\n"
    );
    let rejected = agent.cli(&["config", "delete", "-filename", file, "-cas", &index]);
    assert_eq!(
        (rejected.status.code(), stderr(&rejected)),
        (Some(1), "Config entry not deleted: service-defaults/web\n".into())
    );
    assert_eq!(agent.cli_ok(&["config", "delete", "-filename", file]), "Config entry deleted: service-defaults/web\n");
    let result = agent.cli(&["config", "read", "-kind=service-defaults", "-name=web"]);
    let text = "Error reading config entry service-defaults/web: Unexpected response code: 404 (Config entry not found for \
                \"service-defaults\" / \"web\")\n";
    assert_eq!((result.status.code(), stderr(&result)), (Some(1), text.into()));
}

#[test]
fn every_config_entry_kind_round_trips() {
    let (agent, ca) = (start_with_ca(dev()), TestCa::new("public"));
    let files = ca.issue("own", &["www.example.com"], Validity::Valid);
    let text = |path: &str| std::fs::read_to_string(path).expect("a file");
    let parents = json!([{ "Kind": "api-gateway", "Name": "g" }]);
    let examples = [
        json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http", "list": [1, null] } }),
        json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "UpstreamConfig": { "Defaults": { "Limits": { "MaxConnections": 7 } } } }),
        json!({ "Kind": "service-resolver", "Name": "web", "Subsets": { "v1": { "Filter": "Service.Meta.v == 1" } } }),
        json!({ "Kind": "service-splitter", "Name": "web", "Splits": [{ "Weight": 0.5, "ServiceSubset": "v1" }, { "Weight": 99.5 }] }),
        json!({ "Kind": "service-router", "Name": "web", "Routes": [{ "Match": { "HTTP": { "PathPrefix": "/a" } } }] }),
        json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": [{ "Port": 80, "Protocol": "http", "Services": [{ "Name": "web" }] }] }),
        json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "db" }] }),
        json!({ "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "web", "Action": "allow" }] }),
        json!({ "Kind": "mesh", "TransparentProxy": { "MeshDestinationsOnly": true } }),
        json!({ "Kind": "exported-services", "Name": "default", "Services": [{ "Name": "db", "Consumers": [{ "Peer": "east" }] }] }),
        json!({ "Kind": "inline-certificate", "Name": "own", "Certificate": text(&files.cert), "PrivateKey": text(&files.key) }),
        json!({ "Kind": "file-system-certificate", "Name": "own", "Certificate": files.cert, "PrivateKey": files.key }),
        json!({ "Kind": "api-gateway", "Name": "g", "Listeners": [{ "Name": "l", "Port": 80, "Protocol": "http" }, { "Name": "t", "Port": 81, "Protocol": "tcp" }] }),
        json!({ "Kind": "http-route", "Name": "r", "Rules": [{ "Services": [{ "Name": "web" }] }], "Parents": parents }),
        json!({ "Kind": "tcp-route", "Name": "r", "Services": [{ "Name": "db" }], "Parents": parents }),
        json!({ "Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": { "Remote": { "URI": "https://example.com/keys" } } }),
    ];
    let field_or_mesh = |entry: &Value, field: &str| entry[field].as_str().unwrap_or("mesh").to_owned();
    for example in &examples {
        let (kind, name) = (field_or_mesh(example, "Kind"), field_or_mesh(example, "Name"));
        let (kind_flag, name_flag) = (format!("-kind={kind}"), format!("-name={name}"));
        let write = |text: &[u8]| {
            let output = agent.cli_with_stdin(&["config", "write", "-"], text);
            assert_eq!(stdout(&output), format!("Config entry written: {kind}/{name}\n"), "{}", stderr(&output));
        };
        let read = || agent.cli_ok(&["config", "read", &kind_flag, &name_flag]);
        write(example.to_string().as_bytes());
        let first = read();
        write(first.as_bytes());
        let content = |text: &str| {
            let mut entry: Value = serde_json::from_str(text).expect("JSON");
            // The leader updates the status of routes and gateways asynchronously.
            ["ModifyIndex", "Status"].iter().for_each(|field| entry[field] = Value::Null);
            entry
        };
        assert_eq!(content(&read()), content(&first), "{kind}");
    }
    // `bound-api-gateway` is not user-writable, and `sameness-group` is Enterprise-only.
    let mut kinds: Vec<String> = examples.iter().map(|example| field_or_mesh(example, "Kind")).collect();
    kinds.extend(["bound-api-gateway", "sameness-group"].map(str::to_owned));
    let reported = stderr(&agent.cli(&["config", "list"]));
    let reported = reported.strip_prefix("Must specify the -kind parameter\nValid kinds are ").expect("the kinds");
    let mut all: Vec<&str> = reported.trim_end_matches(".\n").split(", ").collect();
    all.sort_unstable();
    kinds.sort();
    assert_eq!(all, kinds, "each has an example");
}

#[test]
fn unusual_and_missing_entry_names_are_handled() {
    let agent = start_with_ca(dev());
    for name in [".", "..", "a/b", "a/.."] {
        write(&agent, json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http" }));
        let flags = ["-kind=service-defaults", "-name", name];
        assert!(agent.cli_ok(&[&["config", "read"], &flags[..]].concat()).contains(&format!("\"Name\": {name:?}")));
        agent.cli_ok(&[&["config", "delete"], &flags[..]].concat());
    }
    for name in [&b"a\xffb"[..], br"a\u0000b", &b"x".repeat(5000)] {
        let body = [br#"{ "Kind": "service-defaults", "Name": ""#, name, br#"" }"#].concat();
        let rejected = agent.put("/v1/config", body);
        assert!(rejected.status != 200 && rejected.text().contains("Name "), "{}", rejected.text());
        let body = [br#"{ "SourceName": "web", "DestinationName": ""#, name, br#"", "Action": "allow" }"#].concat();
        let rejected = agent.send("POST", "/v1/connect/intentions", body);
        assert!(rejected.status == 400 && rejected.text().contains("DestinationName "), "{}", rejected.text());
    }
    assert_eq!(agent.try_get_json("/v1/config/service-defaults"), json!([]));

    write(&agent, json!({ "Kind": "mesh" }));
    assert!(agent.cli_ok(&["config", "read", "-kind=mesh"]).contains("\"Kind\": \"mesh\""));
    assert_eq!(agent.cli_ok(&["config", "delete", "-kind=mesh"]), "Config entry deleted: mesh/mesh\n");
    let cases: [(&[&str], &str); 4] = [
        (&["config", "read", "-kind=foo", "-name=a"], "\nValid kinds are service-defaults, proxy-defaults, "),
        (&["config", "list", "-kind=foo"], "\nValid kinds are service-defaults, proxy-defaults, "),
        (&["config", "delete", "-name=a"], "\nValid kinds are service-defaults, proxy-defaults, "),
        (&["config", "read", "-kind=service-defaults"], "Must specify the -name parameter"),
    ];
    for (args, next) in cases {
        let output = agent.cli(args);
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        assert!(stderr(&output).contains(next), "{args:?}: {}", stderr(&output));
    }
    let two = b"Kind = \"service-defaults\"\nName = \"a\"\nKind = \"service-defaults\"\nName = \"b\"\n";
    let rejected = stderr(&agent.cli_with_stdin(&["config", "write", "-"], two));
    assert!(rejected.ends_with("At 3:1: a second Kind begins here; put each in a separate file\n"), "{rejected}");
}

#[test]
fn null_in_opaque_config_survives_a_restart() {
    // Consul servers crash when they apply this entry, and at every later startup.
    let mut agent = server().start();
    let entry = json!({"Kind": "proxy-defaults", "Config": {"a": {"c": [null]}}});
    write(&agent, entry.clone());
    agent.kill();
    agent.restart();
    assert_eq!(agent.get("/v1/config/proxy-defaults/global").json()["Config"], entry["Config"]);
}

#[test]
fn deeply_nested_config_is_rejected_and_not_stored() {
    let agent = dev().start();
    let deep = (0..200).fold(json!(1), |inner, _| json!([inner]));
    let response = agent.put("/v1/config", json!({"Kind": "proxy-defaults", "Config": {"a": deep}}).to_string());
    assert_eq!(response.status, 400, "{}", response.text());
    assert_eq!(agent.get("/v1/config/proxy-defaults/global").status, 404);
}

#[test]
fn entry_change_wakes_blocking_queries_on_chains_and_entries() {
    let agent = start_with_ca(dev());
    write(&agent, json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "1s"}));
    for target in ["/v1/discovery-chain/web", "/v1/config/service-resolver/web", "/v1/config/service-resolver"] {
        let index = agent.get(target).index();
        assert!(index > 0, "{target}");
        let waiter = {
            let (address, target) = (agent.http_address(), format!("{target}?index={index}&wait=60s"));
            std::thread::spawn(move || {
                request_within(WAIT_TIMEOUT, &address, "GET", &target, &[], b"").expect("a response")
            })
        };
        let timeout = format!("{index}ms");
        write(&agent, json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": timeout}));
        let response = waiter.join().expect("completion").text();
        assert!(
            response.contains(&timeout) || response.contains(&format!("{}", index as f64 / 1000.0)),
            "{target}: {response}"
        );
    }
}

#[test]
fn bootstrap_entries_do_not_overwrite_user_changes() {
    let config = r#"config_entries { bootstrap = [
        { kind = "proxy-defaults" name = "global" config { protocol = "http" } },
        { kind = "service-defaults" name = "web" protocol = "grpc" },
    ] }"#;
    let mut agent = server().file("entries.hcl", config).start();
    assert_eq!(agent.get("/v1/config/proxy-defaults/global").json()["Config"], json!({"protocol": "http"}));
    write(&agent, json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http2"}));
    agent.kill();
    agent.restart();
    assert_eq!(agent.get("/v1/config/service-defaults/web").json()["Protocol"], "http2");
}

#[test]
fn entries_replicate_to_secondaries_and_writes_go_to_the_primary() {
    let primary = "-hcl=primary_datacenter = \"dc1\"";
    let primary_server = member("near").server_of(1).arg(primary).start();
    let join = format!("-retry-join-wan={}", primary_server.address);
    let secondary_server = member("far").server_of(1).arg("-datacenter=dc2").arg(primary).arg(join).start();
    write(&primary_server, json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}));
    let splits = json!([{"Weight": 50}, {"Weight": 50, "Service": "api"}]);
    write(&primary_server, json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    write(&primary_server, json!({"Kind": "service-splitter", "Name": "web", "Splits": splits}));
    let names = |agent: &TestAgent| -> Vec<String> {
        let entries = agent.try_get_json("/v1/config/");
        let name = |entry: &Value| format!("{}/{}", entry["Kind"].as_str().unwrap(), entry["Name"].as_str().unwrap());
        entries.as_array().into_iter().flatten().map(name).collect()
    };
    wait_until("replication", || {
        names(&secondary_server) == names(&primary_server) && names(&primary_server).len() == 3
    });

    wait_until("a write through the other datacenter", || {
        let entry = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"}).to_string();
        secondary_server.try_put("/v1/config", &entry).is_ok_and(|response| response.status == 200)
    });
    assert_eq!(primary_server.get("/v1/config/service-defaults/db").status, 200);
    primary_server.delete("/v1/config/service-splitter/web");
    primary_server.delete("/v1/config/service-defaults/api");
    wait_until("the changes", || names(&secondary_server) == ["service-defaults/db", "service-defaults/web"]);
}

#[test]
fn merge_central_config_applies_service_defaults() {
    let agent = dev().start();
    let proxy = json!({"Node": "far", "Address": "10.0.0.1", "Service": {"Kind": "connect-proxy", "Service": "web-proxy", "Port": 1,
        "Proxy": {"DestinationServiceName": "web", "Config": {"own": 1}}}});
    agent.put_ok("/v1/catalog/register", proxy.to_string());
    write(&agent, json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "Mode": "transparent"}));
    let plain = agent.get("/v1/health/service/web-proxy").json();
    assert_eq!(plain[0]["Service"]["Proxy"]["Config"], json!({"own": 1}));
    let merged = [
        agent.get("/v1/health/service/web-proxy?merge-central-config").json()[0]["Service"]["Proxy"].clone(),
        agent.get("/v1/catalog/service/web-proxy?merge-central-config").json()[0]["ServiceProxy"].clone(),
        agent.get("/v1/catalog/node-services/far?merge-central-config").json()["Services"][0]["Proxy"].clone(),
    ];
    for proxy in merged {
        assert_eq!((&proxy["Config"], &proxy["Mode"]), (&json!({"own": 1, "protocol": "http"}), &json!("transparent")));
    }
}

#[test]
fn with_connect_disabled_entries_work_and_mesh_endpoints_fail() {
    let agent = server().arg("-hcl=connect { enabled = false }").start();
    write(&agent, json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}));
    for target in
        ["/v1/connect/intentions", "/v1/discovery-chain/web", "/v1/connect/intentions/match?by=source&name=web"]
    {
        let response = agent.get(target);
        let text = "Connect must be enabled in order to use this endpoint";
        assert_eq!((response.status, response.text().as_str()), (500, text), "{target}");
    }
}

#[test]
fn cli_creates_checks_and_explains_intentions() {
    let agent = start_with_ca(dev());
    assert_eq!(agent.cli(&["intention", "list"]).status.code(), Some(2));
    assert_eq!(agent.cli_ok(&["intention", "check", "web", "db"]), "Allowed\n");
    assert_eq!(agent.cli_ok(&["intention", "create", "web", "db"]), "Created: web => db (allow)\n");
    assert_eq!(agent.cli_ok(&["intention", "create", "-deny", "*", "db"]), "Created: * => db (deny)\n");
    let twice = agent.cli(&["intention", "create", "web", "db"]);
    assert_eq!(twice.status.code(), Some(1));
    assert!(
        stderr(&twice).ends_with("\nAn intention already exists for these services. Use -replace to overwrite it.\n"),
        "{}",
        stderr(&twice)
    );

    let denied = agent.cli(&["intention", "check", "-explain", "api", "db"]);
    let text = "Denied\nThe intention * => db (deny) applies (precedence 8, id ";
    assert_eq!(denied.status.code(), Some(1));
    assert!(stdout(&denied).starts_with(text), "{}", stdout(&denied));
    assert!(
        agent
            .cli_ok(&["intention", "check", "-explain", "web", "db"])
            .starts_with("Allowed\nThe intention web => db (allow)")
    );
    assert_eq!(agent.cli_ok(&["intention", "match", "db"]), "web => db (allow)\n* => db (deny)\n");
    assert!(
        agent
            .cli_ok(&["intention", "get", "web", "db"])
            .starts_with("Source:       web\nDestination:  db\nAction:       allow\nID:")
    );
    let may_connect = || {
        let caller = json!({"Target": "db", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/web"});
        agent.send("POST", "/v1/agent/connect/authorize", caller.to_string()).json()["Authorized"].clone()
    };
    assert_eq!(may_connect(), true);
    agent.cli_ok(&["intention", "create", "-replace", "-deny", "web", "db"]);
    assert_eq!(may_connect(), false);
    assert_eq!(agent.cli(&["intention", "check", "web", "db"]).status.code(), Some(1));
    assert_eq!(agent.cli_ok(&["intention", "delete", "web", "db"]), "Intention deleted.\n");
    let result = agent.cli_ok(&["intention", "delete", "web", "db"]);
    assert_eq!(result, "There is no intention for exactly web and db.\n");
    let table = agent.cli_ok(&["intention", "list"]);
    assert!(table.starts_with("ID") && table.contains("*       deny    db           8\n"), "{table}");
    let result = agent.cli(&["intention", "get", "web", "db"]);
    assert_eq!(stderr(&result), "Intention not found with source \"web\" and destination \"db\"\n");

    for (name, reason) in [
        ("peer:west/web", "cannot specify a peer here"),
        ("other/web", "Namespaces is a Consul Enterprise feature"),
        ("part/default/web", "Partitions is a Consul Enterprise feature"),
    ] {
        for args in [&["create", name, "api"][..], &["create", "api", name], &["delete", "api", name], &["match", name]]
        {
            let output = agent.cli(&[&["intention"], args].concat());
            assert_eq!(output.status.code(), Some(1), "{args:?}");
            assert!(stderr(&output).contains(reason), "{args:?}: {}", stderr(&output));
        }
        let target = format!("/v1/connect/intentions/exact?source={name}&destination=api");
        assert!(agent.put(&target, r#"{"Action": "allow"}"#).text().ends_with(reason), "{target}");
    }
    for foreign in ["SourceNS", "SourcePartition", "SourceSamenessGroup", "SourcePeer", "DestinationNS"] {
        let target = "/v1/connect/intentions/exact?source=web&destination=api";
        let body = |value: &str| json!({ "Action": "allow", foreign: value }).to_string();
        assert_ne!(agent.put(target, body("other")).status, 200, "{foreign}");
        if foreign.ends_with("NS") || foreign.ends_with("Partition") {
            agent.put_ok(target, body("default"));
            agent.delete(target);
        }
    }
    assert_eq!(agent.get("/v1/config/service-intentions/api").status, 404, "nothing was written");

    let peer_intention = json!({ "Kind": "service-intentions", "Name": "api",
        "Sources": [{ "Name": "web", "Peer": "west", "Action": "allow" }] });
    agent.put_ok("/v1/config", peer_intention.to_string());
    assert_eq!(agent.cli_ok(&["intention", "match", "api"]), "web (peer west) => api (allow)\n");
}

#[test]
fn default_intention_policy_is_configurable() {
    let agent = start_with_ca(dev().arg("-hcl=default_intention_policy = \"deny\""));
    assert_eq!(agent.get("/v1/connect/intentions/check?source=a&destination=b").json(), json!({"Allowed": false}));
}
