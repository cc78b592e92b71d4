//! The web UI in a real browser, asserting on the visible text (`docs/ui.md`).

use super::support::browser::{Browser, keys};
use super::support::cluster::cluster_with;
use super::support::*;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// Registers an instance with a check of this status.
#[track_caller]
fn register(agent: &TestAgent, node: &str, service: &str, status: &str, output: &str) {
    let body = json!({
        "Node": node, "Address": "10.0.0.7",
        "Service": { "ID": format!("{service}-1"), "Service": service, "Port": 8443, "Tags": ["v2"], "Meta": { "team": "http://wiki.example/shop" } },
        "Checks": [{ "Node": node, "CheckID": format!("{service}-http"), "Name": "responds", "ServiceID": format!("{service}-1"), "Status": status, "Output": output }],
    });
    agent.put_ok("/v1/catalog/register", body.to_string());
}

/// Registers a node with a node-level check.
#[track_caller]
fn check_node(agent: &TestAgent, node: &str, status: &str, output: &str) {
    let check = json!({ "Node": node, "CheckID": "disk", "Name": "Disk usage", "Status": status, "Output": output });
    agent.put_ok("/v1/catalog/register", json!({ "Node": node, "Address": "10.0.0.7", "Check": check }).to_string());
}

#[test]
fn services_page_shows_failures_and_updates_live() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web-1", "payments", "passing", "200 OK");
    browser.open("/");
    browser.wait_for_text(&["No problems found", "payments 1 healthy"]);
    assert_eq!(browser.path(), "/ui/dc1/services");

    register(&agent, "web-2", "payments", "critical", "503: the pool is exhausted\nand more");
    browser.wait_for_text(&[
        "Current problems",
        "payments 1 of 2 instances responds",
        "web-2 503: the pool is exhausted",
        "payments 1 of 2 healthy",
    ]);
    assert!(!browser.text().contains("and more"), "the rest of the output is one click away");
    assert!(browser.run("return document.title", json!([])).as_str().unwrap().starts_with("✕ 1 · Services"));
    browser.wait_for_text(&["Cluster: 1 of 1 server healthy, node1 is leader since ", "responds since "]);
    browser.run("const { now } = Date; Date.now = () => now.call(Date) + 14 * 60_000", json!([]));
    browser.press(&["/"]);
    browser.press(&["p"]);
    browser.wait_for_text(&[", 14 min web-2 503", "1 of 2 healthy, 14 min"]);

    check_node(&agent, "web-1", "critical", "/var/lib is full");
    browser.wait_for_text(&[
        "web-1 Disk usage",
        "/var/lib is full Takes down payments 1 of 2",
        "payments 0 of 2 healthy",
    ]);
    browser.click("payments");
    browser.wait_for_text(&["0 of 2 healthy", "10.0.0.7:8443", "and more", "responds since "]);
    browser.click("web-1");
    browser.wait_for_text(&["critical 10.0.0.7", "Disk usage node check since "]);
}

/// Records in `maxRowsPerUpdate` the largest number of rows added by one DOM update.
const COUNT_ROWS: &str = "window.maxRowsPerUpdate = 0; \
    const rows = ({ addedNodes }) => [...addedNodes].flatMap(one => one.matches?.('li') ? one : [...(one.querySelectorAll?.('li') ?? [])]); \
    new MutationObserver(all => { maxRowsPerUpdate = Math.max(maxRowsPerUpdate, all.flatMap(rows).length) }) \
        .observe(document.body, { childList: true, subtree: true })";

#[test]
fn long_service_list_renders_only_visible_rows() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let service = "{ Name: 'service-' + String(at).padStart(4, 0), Tags: ['v' + at % 7], Nodes: ['node-' + at % 50], Addresses: [], \
                   Meta: [], Instances: { Total: 1, Passing: 1, Warning: 0, Critical: 0, Maintenance: 0 } }";
    browser.stub_response(
        "internal/ui/overview",
        &format!(
            "{{ Problems: [], MoreProblems: 0, Services: Array.from({{ length: 5000 }}, (_, at) => ({service})) }}"
        ),
    );
    browser.open("/ui/dc1/services");
    browser.wait_for_text(&["all 5000", "service-0000"]);
    browser.run(COUNT_ROWS, json!([]));
    // (scroll position as a fraction of the page, a service visible there)
    for (position, name) in [(0.5, "service-25"), (1.0, "service-4999"), (0.0, "service-0000"), (1.0, "service-4999")] {
        browser.run("scrollTo(0, document.documentElement.scrollHeight * arguments[0])", json!([position]));
        browser.wait_for_text(&[name]);
    }
    browser.press(&["/"]);
    for key in ["4", "2", "0"] {
        browser.press(&[key]);
    }
    browser.wait_for_text(&["all 15", "service-0420", "service-4209"]);
    let [per_update, all] = ["return maxRowsPerUpdate", "return document.querySelectorAll('main li').length"]
        .map(|script| browser.run(script, json!([])).as_u64().expect("a number"));
    assert!(per_update <= 100, "{per_update} rows were made in one step");
    assert_eq!(all, 15);
}

#[test]
fn anonymous_user_is_not_shown_a_false_all_clear() {
    let agent = dev().acl().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web-1", "payments", "critical", "503");
    browser.open("/ui/dc1/services");
    browser.wait_for_text(&["You are not logged in", "Token secret ID"]);
    let (_, secret) = agent.token(r#"service "search" { policy = "read" }"#);
    browser.fill("Token secret ID", &secret);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["No problems are visible to your token."]);
}

/// Two peerings as Consul's API lists them.
const PEERS: &str = r#"[
    { ID: '1', Name: 'cluster-02', State: 'ACTIVE', PeerID: '2', PeerServerName: 'server.dc1.consul', PeerServerAddresses: ['10.0.0.1:8300'],
      StreamStatus: { ImportedServices: ['billing'], ExportedServices: null, LastHeartbeat: new Date().toISOString(), LastReceive: null, LastSend: null },
      CreateIndex: 89, ModifyIndex: 89, Remote: { Partition: 'default', Datacenter: 'lyon' } },
    { ID: '3', Name: 'cluster-03', State: 'FAILING', Meta: { env: 'production' }, StreamStatus: { ImportedServices: null, ExportedServices: ['web', 'api'] } },
]"#;

#[test]
fn peers_page_shows_imported_and_exported_services() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    browser.stub_response("v1/peerings", PEERS);
    browser.open("/ui/dc1/peers");
    browser.wait_for_text(&[
        "failing cluster-03 0 services imported, 2 exported",
        "connected cluster-02 1 service imported, 0 exported last contact ",
    ]);
    browser.click("cluster-02");
    browser.wait_for_text(&["Imported billing", "lyon", "10.0.0.1:8300", "Remove…"]);
    assert_eq!(browser.path(), "/ui/dc1/peers/cluster-02");
}

#[test]
fn imported_nodes_show_their_peer() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let node = "{ Node: 'billing-1', Address: '10.1.0.1', PeerName: 'west', Checks: [], \
                 Services: [{ ID: 'billing', Service: 'billing', Address: '', Port: 80 }] }";
    browser.stub_response("internal/ui/nodes", &format!("[{node}]"));
    browser.stub_response("internal/ui/node/billing-1?peer=west", node);
    browser.open("/ui/dc1/nodes");
    browser.wait_for_text(&["billing-1", "cluster west", "1 service"]);
    browser.click("billing-1");
    browser.wait_for_text(&["cluster west", "10.1.0.1:80", "billing-1.node.west.peer.consul"]);
    browser.wait_for_no_text(&["Maintenance…"]);
    assert_eq!(browser.path(), "/ui/dc1/peers/west/nodes/billing-1");
}

#[test]
fn filter_is_stored_in_the_url_and_survives_navigation() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    for service in ["payments", "billing", "search"] {
        register(&agent, "web-1", service, "passing", "");
    }
    browser.open("/ui/dc1/services");
    browser.wait_for_text(&["payments", "search"]);
    browser.press(&["/"]);
    for key in ["b", "i", "l"] {
        browser.press(&[key]);
    }
    browser.wait_for_no_text(&["payments", "search"]);
    assert_eq!(browser.path(), "/ui/dc1/services?filter=bil");
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["billing.service.consul"]);
    browser.press(&[keys::ESCAPE]);
    browser.wait_for_text(&["billing 1 healthy"]);
    assert_eq!(browser.path(), "/ui/dc1/services?filter=bil");
    assert!(!browser.text().contains("payments"));

    browser.press(&[keys::CONTROL, "k"]);
    browser.fill("Search pages, services, nodes, keys", "sear");
    browser.wait_for_text(&["search service"]);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["search.service.consul"]);
}

/// A URL of Consul's UI below `/ui`, text on the equivalent page, and the URL that it redirects to,
/// if any.
const BOOKMARKS: &[(&str, &str, &str)] = &[
    ("/#/dc1/services/payments", "10.0.0.7:8443", "/dc1/services/payments"),
    ("/settings", "No problems found", "/dc1/services"),
    ("/dc1", "No problems found", "/dc1/services"),
    ("/dc1/services/payments/instances", "10.0.0.7:8443", ""),
    ("/dc1/services/payments/instances/web-1/payments-1/health-checks", "200 OK", ""),
    ("/dc1/routing-config/payments", "Default routing: no config entries apply", ""),
    ("/dc1/nodes/web-1/service-instances", "payments-1", ""),
    ("/dc1/kv/app/edit", "text, 4 bytes", "/dc1/kv/app"),
    ("/dc1/kv/create", "Key path", "/dc1/kv/?new=1"),
    ("/dc1/kv/app/create", "Key path", "/dc1/kv/app/?new=1"),
    ("/dc1/overview/server-status", "Autopilot", ""),
];

#[test]
fn consul_ui_bookmarks_open_the_equivalent_page() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web-1", "payments", "passing", "200 OK");
    agent.put_ok("/v1/kv/app", "blue");
    for (address, visible, redirect) in BOOKMARKS {
        browser.open(&format!("/ui{address}"));
        browser.wait_for_text(&[visible]);
        assert_eq!(browser.path(), format!("/ui{}", if redirect.is_empty() { address } else { redirect }), "{address}");
    }
}

#[test]
fn instance_page_supports_maintenance_and_deregistration() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    agent.put_ok("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#);
    register(&agent, "elsewhere", "web", "passing", "");
    browser.open("/ui/dc1/services/web");
    browser.wait_for_text(&["2 healthy", "node1", "elsewhere"]);
    browser.click("Details of web on node1");
    browser.click("Maintenance…");
    browser.fill("Reason", "a new disk, anna");
    browser.click("Begin maintenance");
    browser.wait_for_text(&["1 of 2 healthy", "a new disk, anna"]);
    assert_eq!(browser.path(), "/ui/dc1/services/web/instances/node1/web");
    browser.click("End maintenance");
    browser.wait_for_text(&["requests again"]);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["2 healthy"]);

    browser.click("Details of web-1 on elsewhere");
    browser.click("Deregister…");
    browser.wait_for_text(&["Deregister web-1?", "disappears from DNS"]);
    browser.click("Deregister");
    browser.wait_for_text(&["1 healthy"]);
    browser.wait_for_no_text(&["elsewhere"]);
}

#[test]
fn a_node_shows_its_checks_services_and_sessions() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "db-1", "postgres", "warning", "replication is 40 s behind");
    check_node(&agent, "db-1", "critical", "/var/lib is full\n0 of 480 GB free");
    agent.put_ok("/v1/session/create", r#"{"Name": "backup", "TTL": "600s"}"#);
    browser.open("/ui/dc1/nodes");
    browser.wait_for_text(&[
        "Nodes",
        "all 2",
        "critical 1",
        "db-1 10.0.0.7",
        "Disk usage /var/lib is full",
        "node1leader",
    ]);
    browser.click("db-1");
    browser.wait_for_text(&[
        "critical 10.0.0.7",
        "0 of 480 GB free",
        "1 service",
        "postgres-1",
        "replication is 40 s behind",
    ]);
    browser.open("/ui/dc1/nodes/node1/lock-sessions");
    browser.wait_for_text(&["1 session", "backup", "600s"]);
    browser.click("Destroy…");
    browser.click("Destroy session");
    browser.wait_for_no_text(&["backup"]);
    browser.open("/ui/dc1/nodes/nothing");
    browser.wait_for_text(&["There is no such node"]);
}

#[test]
fn agent_outage_is_shown_and_the_page_recovers() {
    let mut agent = server().arg("-ui").start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web-1", "payments", "passing", "");
    browser.open("/ui/dc1/services");
    browser.wait_for_text(&["payments"]);
    agent.kill();
    browser.wait_for_text(&["The agent is not responding.", "the data shown is stale", "payments"]);
    agent.restart();
    browser.wait_for_no_text(&["not responding"]);
    register(&agent, "web-1", "billing", "passing", "");
    browser.wait_for_text(&["billing"]);
}

#[test]
fn page_shows_stale_data_without_a_leader() {
    let mut cluster = cluster_with(2, |server| server.arg("-ui"));
    let Some(browser) = Browser::start(&cluster.servers[0].address) else { return };
    register(&cluster.servers[0], "web-1", "payments", "passing", "");
    cluster.servers[0].put_ok("/v1/kv/last", "1");
    cluster.wait_replicated("last", "1");
    cluster.servers[1].kill();
    wait_until("no leader", || cluster.servers[0].get("/v1/status/leader").text().trim() == "\"\"");
    browser.open("/ui/dc1/services");
    browser.wait_for_text(&["No cluster leader", "payments 1 healthy"]);
    browser.wait_for_no_text(&["No problems found"]);
}

#[test]
fn many_tabs_stay_alive() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web-1", "payments", "passing", "");
    // Browsers allow six connections per host, shared by all tabs.
    for _ in 0..8 {
        browser.new_tab();
        browser.open("/ui/dc1/services");
        browser.wait_for_text(&["payments 1 healthy"]);
    }
}

/// Unusual keys and their form in URLs.
const ODD_KEYS: &[(&str, &str)] = &[
    ("a b/100% sure?#x", "a%20b/100%25%20sure%3F%23x"),
    ("a//b", "a//b"),
    ("/lead", "/lead"),
    ("ü/create", "%C3%BC/create"),
];

#[test]
fn key_editor_preserves_bytes_and_detects_concurrent_edits() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let put = |value: &str| agent.put_ok("/v1/kv/app/greeting?flags=7", value);
    let stored = || agent.get("/v1/kv/app/greeting?raw").text();
    put("one\r\ntwo\r\n");
    browser.open("/ui/dc1/kv/app/greeting/edit");
    browser.wait_for_text(&["text, 10 bytes", "flags 7", "one two"]);
    assert_eq!(browser.path(), "/ui/dc1/kv/app/greeting");
    browser.click("Edit");
    browser.fill("Value of app/greeting", "one\nthree\n");
    browser.wait_for_text(&["Changes", "- two", "+ three"]);
    browser.click("Save");
    browser.wait_for_text(&["Saved"]);
    assert_eq!(stored(), "one\r\nthree\r\n", "line endings are preserved");
    assert_eq!(agent.get("/v1/kv/app/greeting").json()[0]["Flags"], 7);

    browser.click("Edit");
    browser.fill("Value of app/greeting", "mine\n");
    put("theirs\r\n");
    browser.wait_for_text(&["This key was modified", "+ theirs"]);
    browser.click("Keep my draft");
    browser.wait_for_text(&["- theirs", "+ mine"]);
    browser.click("Save");
    browser.wait_for_text(&["text, 6 bytes"]);
    assert_eq!(stored(), "mine\r\n");

    browser.click("Edit");
    let quick = "const [text] = arguments; const field = document.querySelector('textarea'); \
         for (const end of [1, text.length]) { field.value = text.slice(0, end); field.dispatchEvent(new InputEvent('input')) } \
         document.querySelector('form .main').click()";
    browser.wait_for_text(&["Close"]);
    browser.run(quick, json!(["the last word too"]));
    browser.wait_for_text(&["text, 17 bytes"]);
    assert_eq!(stored(), "the last word too", "input is saved even before it is rendered");

    for (key, path) in ODD_KEYS {
        let escaped: String = key.bytes().map(|byte| format!("%{byte:02X}")).collect();
        agent.put_ok(&format!("/v1/kv/{escaped}"), format!("value of {key}"));
        browser.open(&format!("/ui/dc1/kv/{path}"));
        browser.wait_for_text(&[&format!("value of {key}")]);
    }
    agent.put_ok("/v1/kv/logo", [0, 255, 13, 10]);
    browser.open("/ui/dc1/kv/logo");
    browser.wait_for_text(&["binary, 4 bytes", "00 ff 0d 0a", "Replace with a file"]);
    assert!(!browser.text().contains("Edit"));
}

#[test]
fn dot_names_are_not_treated_as_path_traversal() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    for name in [".", ".."] {
        register(&agent, name, name, "warning", &format!("output of {name}"));
        agent.put_ok(&format!("/v1/kv/{}", name.replace('.', "%2E")), format!("value of {name}"));
        for (page, visible) in [("services", "How to connect"), ("nodes", "10.0.0.7"), ("kv", "value of")] {
            browser.open(&format!("/ui/dc1/{page}"));
            browser.click(name);
            let visible = if page == "kv" { format!("{visible} {name}") } else { visible.to_owned() };
            browser.wait_for_text(&[&visible]);
            assert_eq!(browser.path(), format!("/ui/dc1/{page}/%2F{name}"));
        }
        browser.click("Edit");
        browser.fill(&format!("Value of {name}"), "other");
        browser.click("Save");
        browser.wait_for_text(&["text, 5 bytes"]);
        browser.open(&format!("/ui/dc1/kv/%2F{name}"));
        browser.wait_for_text(&["other"]);
    }
    agent.put_ok("/v1/kv/%2F%2E%2E", "behind a slash");
    browser.open("/ui/dc1/kv/%2F%2F..");
    browser.wait_for_text(&["behind a slash"]);
}

#[test]
fn key_prefixes_can_be_browsed_renamed_and_deleted() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    for key in ["app/a", "app/b/c", "other"] {
        agent.put_ok(&format!("/v1/kv/{key}"), key);
    }
    browser.open("/ui/dc1/kv");
    browser.wait_for_text(&["app/", "other"]);
    browser.click("app/");
    browser.wait_for_text(&["b/", "Delete prefix…"]);
    browser.click("New key");
    browser.fill("Key path", "app/new");
    browser.fill("Value", "fresh");
    browser.click("Create");
    browser.wait_for_text(&["text, 5 bytes", "fresh"]);
    assert_eq!(browser.path(), "/ui/dc1/kv/app/new");

    browser.click("app");
    browser.click("New key");
    browser.fill("Key path", "app/a");
    browser.click("Create");
    browser.wait_for_text(&["app/a already exists. Nothing was changed."]);
    browser.click("Cancel");

    browser.click("Rename prefix…");
    browser.wait_for_text(&["3 keys will be renamed"]);
    browser.fill("New prefix", "moved");
    browser.click("Rename");
    browser.wait_for_text(&["moved/", "b/", "new"]);
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["moved/a", "moved/b/c", "moved/new", "other"]));
    browser.click("Delete prefix…");
    browser.click("Delete 3 keys");
    browser.wait_for_text(&["Deleted moved/"]);
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["other"]));
}

#[test]
fn login_recovers_from_invalid_and_deleted_tokens() {
    let agent = dev().acl().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let (_, reader) = agent.token(r#"key_prefix "" { policy = "read" }"#);
    agent.put_ok("/v1/kv/colour", "blue");
    browser.open("/ui/dc1/kv/colour");
    browser.wait_for_text(&["lacks permission 'key:read' on \"colour\"", "Token secret ID"]);
    browser.fill("Token secret ID", "wrong");
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["No token has this secret."]);
    browser.fill("Token secret ID", &reader);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["text, 4 bytes", "blue"]);
    browser.wait_for_no_text(&["Edit", "Delete"]);
    let stored = browser.run("return [localStorage.length, sessionStorage.length]", json!([]));
    assert_eq!(stored, json!([0, 1]), "the token is in session storage by default");

    let (accessor, writer) = agent.token(r#"key_prefix "" { policy = "write" }"#);
    browser.press(&["?"]);
    browser.press(&[keys::ESCAPE]);
    browser.run("document.querySelector('.account').click()", json!([]));
    browser.click("Use another token");
    browser.fill("Token secret ID", &writer);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["Edit", "Delete"]);

    agent.delete(&format!("/v1/acl/token/{accessor}"));
    browser.open("/ui/dc1/kv/colour");
    browser.wait_for_text(&["Your token is no longer valid", "Token secret ID"]);
}

#[test]
fn policy_editor_validates_rules_and_tokens_can_be_tested() {
    let agent = dev().acl().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    browser.open("/ui/dc1/acls/policies/create");
    browser.fill("Token secret ID", MANAGEMENT);
    browser.press(&[keys::ENTER]);
    browser.wait_for_text(&["New policy"]);
    browser.fill("Name", "shop");
    browser.fill("Rules", "sevice \"shop\" { policy = \"write\" }");
    browser.wait_for_text(&["Line 1: unknown keyword sevice"]);
    browser.fill("Rules", "");
    browser.click("service");
    for key in ["s", "h", "o", "p"] {
        browser.press(&[key]);
    }
    browser.click("Create");
    browser.wait_for_text(&["Policies shop", "Delete…"]);
    assert_eq!(agent.get("/v1/acl/policy/name/shop").json()["Rules"], "service \"shop\" {\n  policy = \"write\"\n}\n");

    browser.open("/ui/dc1/acls/tokens/create");
    browser.fill("Description", "the shop");
    browser.choose("Policies", "shop");
    browser.click("Create");
    browser.wait_for_text(&["Accessor ID", "Check permissions"]);
    browser.fill("Resource name", "shop");
    browser.click("Check");
    browser.wait_for_text(&["may read may write service shop"]);
    browser.fill("Resource name", "bank");
    browser.click("Check");
    browser.wait_for_text(&["may not read may not write service bank"]);
    browser.click("Tokens");
    browser.wait_for_text(&["the shop", "Initial Management Token"]);
}

#[test]
fn servers_page_shows_the_leader_and_failure_tolerance() {
    let agent = server().arg("-ui").start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    browser.open("/ui/dc1/overview/server-status");
    browser.wait_for_text(&["1 of 1 server healthy", "node1 leader", "the cluster is unavailable"]);
    browser.click("Download a snapshot");
    browser.wait_for_text(&["Snapshot downloaded"]);
}

/// Starts a reverse proxy that forwards only requests under `/below/` to the agent, and returns its
/// address.
fn proxy(agent: &str) -> String {
    let address = unique_address();
    let listener = std::net::TcpListener::bind((address.as_str(), 8500)).expect("the address is free");
    let target = format!("{agent}:8500");
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let target = target.clone();
            std::thread::spawn(move || forward(client, &target));
        }
    });
    address
}

fn forward(mut client: TcpStream, target: &str) -> Option<()> {
    let mut reader = BufReader::new(client.try_clone().ok()?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).ok()? == 0 {
            return None;
        }
    }
    let Some((method, rest)) = head.split_once(" /below/") else {
        return client.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").ok();
    };
    let mut server = TcpStream::connect(target).ok()?;
    server.write_all(format!("{method} /{}", rest.replacen("\r\n", "\r\nConnection: close\r\n", 1)).as_bytes()).ok()?;
    std::io::copy(&mut server, &mut client).ok().map(drop)
}

#[test]
fn ui_works_behind_a_reverse_proxy_path_prefix() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&proxy(&agent.address)) else { return };
    register(&agent, "web-1", "payments", "passing", "");
    browser.open("/below/ui/");
    browser.wait_for_text(&["payments"]);
    assert_eq!(browser.path(), "/below/ui/dc1/services");
    browser.click("payments");
    browser.wait_for_text(&["10.0.0.7:8443"]);
    assert_eq!(browser.path(), "/below/ui/dc1/services/payments");
    browser.open("/below/ui/dc1/nodes/web-1/health-checks");
    browser.wait_for_text(&["payments-1"]);
}

#[test]
fn registered_data_is_escaped_against_xss() {
    let agent = dev().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    let evil = "<img src=x onerror=document.title='owned'>";
    let bidi_registration = json!({ "Node": "web-1", "Address": "10.0.0.7", "Service": { "Service": "constructor", "Tags": ["a\u{202e}gpj.exe"] } });
    agent.put_ok("/v1/catalog/register", bidi_registration.to_string());
    browser.open("/ui/dc1/services/constructor");
    browser.wait_for_text(&["1 healthy", "a‹U+202E›gpj.exe", "constructor.service.consul"]);
    let body = json!({
        "Node": "web-1", "Address": "10.0.0.7",
        "Service": { "ID": evil, "Service": "payments", "Tags": [evil], "Meta": { "link": "javascript:document.title='owned'", "good": "https://wiki.example/" } },
        "Check": { "Node": "web-1", "CheckID": "x", "Name": evil, "Status": "critical", "Output": evil },
    });
    agent.put_ok("/v1/catalog/register", body.to_string());
    browser.open("/ui/dc1/services");
    browser.wait_for_text(&[evil]);
    browser.click("payments");
    browser.click(&format!("Details of {evil} on web-1"));
    browser.wait_for_text(&["javascript:document.title='owned'", "https://wiki.example/"]);
    let links = browser.run("return [...document.querySelectorAll('main a')].map(link => link.protocol)", json!([]));
    assert!(links.as_array().unwrap().iter().all(|protocol| protocol != "javascript:"), "{links}");
    assert_eq!(browser.run("return document.images.length", json!([])), 0);
}

/// Pages to audit for accessibility, each with text that shows that it has loaded.
const PAGES: &[(&str, &str)] = &[
    ("services", "Current problems"),
    ("services/payments/instances/web-1/payments-1", "payments.service.consul"),
    ("nodes", "web-1"),
    ("nodes/web-1", "payments-1"),
    ("kv/", "colour"),
    ("kv/colour", "blue"),
    ("kv/?new=1", "Key path"),
    ("intentions", "No other service may call payments"),
    ("intentions/create", "Destination service"),
    ("intentions/*/payments", "Description"),
    ("services/payments/intentions", "Check a source service"),
    ("services/payments/topology", "Downstreams"),
    ("services/payments/routing", "Default routing: no config entries apply"),
    ("peers/cluster-02", "lyon"),
    ("overview", "Autopilot"),
    ("acls/tokens", "Initial Management Token"),
    ("acls/policies", "global-management"),
    ("acls/policies/create", "New policy"),
    ("nothing", "Page not found"),
];

#[test]
fn pages_are_accessible_in_both_themes_and_on_a_phone() {
    let agent = dev().acl().start();
    let Some(browser) = Browser::start(&agent.address) else { return };
    register(&agent, "web-1", "payments", "critical", "503 Service Unavailable");
    agent.put_ok("/v1/kv/colour", "blue");
    agent.put_ok("/v1/connect/intentions/exact?source=*&destination=payments", r#"{"Action": "deny"}"#);
    browser.log_in();
    browser.stub_response("v1/peerings", PEERS);
    for (width, theme) in [(1280, "light"), (1280, "dark"), (375, "light")] {
        let size = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600 });
        browser.command("Emulation.setDeviceMetricsOverride", size);
        let theme = json!({ "features": [{ "name": "prefers-color-scheme", "value": theme }] });
        browser.command("Emulation.setEmulatedMedia", theme.clone());
        for (path, visible) in PAGES {
            browser.open(&format!("/ui/dc1/{path}"));
            browser.wait_for_text(&[visible]);
            let mut faults =
                browser.run(include_str!("support/audit.js"), json!([])).as_array().expect("a list").clone();
            faults.extend(without_name(&browser));
            assert!(faults.is_empty(), "{path} at {width}, {theme}: {faults:#?}");
        }
    }
}

/// Returns the controls that have no accessible name.
fn without_name(browser: &Browser) -> Vec<Value> {
    const CONTROLS: &[&str] = &["button", "link", "textbox", "searchbox", "combobox", "checkbox", "listbox"];
    let tree = browser.command("Accessibility.getFullAXTree", json!({}));
    let nodes = tree["nodes"].as_array().expect("a list").iter();
    let nameless = nodes.filter(|node| {
        let is_control = node["role"]["value"].as_str().is_some_and(|role| CONTROLS.contains(&role));
        is_control && node["ignored"] != true && node["name"]["value"].as_str().is_none_or(str::is_empty)
    });
    nameless.map(|node| json!(format!("a {} without a name", node["role"]["value"]))).collect()
}
