//! Runs `docs/mesh-tutorial.md` and the commands of `docs/mesh-envoy.md` verbatim.

use crate::support::mesh::*;
use crate::support::page::{Sandbox, blocks};
use crate::support::*;

const TUTORIAL: &str = include_str!("../../docs/mesh-tutorial.md");
const ENVOY_PAGE: &str = include_str!("../../docs/mesh-envoy.md");

#[test]
fn tutorial_leads_from_two_services_to_a_denied_call() {
    if !require_program("curl") {
        return;
    }
    let steps = blocks(TUTORIAL);
    let (first, rest) = steps.split_first().expect("the page has steps");
    let setting = first.text.split('\'').nth(1).expect("an agent with a setting");
    assert!(first.text.starts_with("tribune agent -dev -hcl"), "{}", first.text);
    let agent = dev().hcl(setting).start();
    let sandbox = Sandbox::new();
    sandbox.run(&format!("export CONSUL_HTTP_ADDR={}", agent.http_address())).expect("a variable");
    let upstream = format!("{}:5432", agent.address);
    sandbox.substitute("localhost:5432", &upstream);
    let mut calls = Vec::new();
    for block in rest {
        if block.language == "hcl" {
            // All tests share one machine, so rewrite the services to use this test's address.
            let (name, text) = service_files(&agent, block);
            std::fs::write(sandbox.path().join(name), text).expect("written");
            continue;
        }
        for line in block.text.lines() {
            let command = line.split(" #").next().unwrap_or_default().trim_end();
            match command.strip_prefix("! ") {
                Some(rejected) => {
                    wait_until("the denial", || sandbox.run(rejected).is_err());
                    calls.push("refused".to_owned());
                }
                None if command.starts_with("python3 ") => {
                    let page = std::fs::read_to_string(sandbox.path().join("db/index.html")).expect("a page");
                    serve_text(&agent, 9000, page);
                }
                None if command.starts_with("curl ") => calls.push(sandbox.run_with_retries(command).trim().to_owned()),
                None => drop(sandbox.run(command).unwrap_or_else(|error| panic!("{error}"))),
            }
        }
    }
    assert_eq!(calls, ["hello from db", "refused", "hello from db"]);
    assert!(agent.log().contains("caller=web rule=\"web => db\""), "the log names the rule");
}

#[test]
fn envoy_commands_from_the_docs_work() {
    if !require_envoy() {
        return;
    }
    let agent = dev().start();
    service(&agent, "db", echo_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _db = connect_envoy(&agent, &["-sidecar-for", "db"]);
    let doc_lines = blocks(ENVOY_PAGE)
        .into_iter()
        .filter(|block| block.heading == "Starting Envoy")
        .flat_map(|block| block.text.lines());
    let commands: Vec<&str> = doc_lines.filter(|line| line.starts_with("$ tribune connect envoy")).collect();
    assert_eq!(commands.len(), 3);
    for command in commands {
        let command = command.split(" #").next().unwrap_or_default();
        let args: Vec<&str> = command.split_whitespace().skip_while(|word| *word != "envoy").skip(1).collect();
        let mut envoy = connect_envoy(&agent, &args);
        if args.contains(&"-bootstrap") {
            assert_eq!(envoy.wait_exit(), Some(0));
            assert!(envoy.log().contains("\"id\": \"web-sidecar-proxy\""), "{}", envoy.log());
        } else {
            wait_reachable(&format!("{}:5432", agent.address), "db");
        }
    }
}

#[test]
fn an_envoy_needs_a_token_for_its_service() {
    if !require_envoy() {
        return;
    }
    let agent = dev().acl().start();
    service(&agent, "db", echo_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    set_intention(&agent, "web", "db", "allow");
    let (_, web) = agent.token(r#"service "web" { policy = "write" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#);
    let (_, db) = agent.token(r#"service "db" { policy = "write" } service_prefix "" { policy = "read" }"#);
    let _web = connect_envoy(&agent, &["-sidecar-for", "web", "-token", &web]);
    let address = format!("{}:5432", agent.address);
    // The token of another service is denied.
    let unauthorized = connect_envoy(&agent, &["-sidecar-for", "db", "-token", &web]);
    wait_until("the denial", || unauthorized.log().contains("closed: 7, Permission"));
    assert!(agent.log().contains("denied an xDS stream: proxy=db-sidecar-proxy"));
    assert!(greeting(&address).is_none());
    drop(unauthorized);
    let _db = connect_envoy(&agent, &["-sidecar-for", "db", "-token", &db]);
    wait_reachable(&address, "db");
}

#[test]
fn troubleshoot_reports_envoy_upstream_health() {
    if !require_envoy() {
        return;
    }
    let agent = dev().start();
    service(&agent, "db", echo_server("db")).register(&agent);
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let admin = format!("{}:19000", agent.address);
    let _proxies = [
        connect_proxy(&agent, &["-sidecar-for", "db"]),
        connect_envoy(&agent, &["-sidecar-for", "web", "-admin-bind", &admin]),
    ];
    wait_reachable(&format!("{}:5432", agent.address), "db");
    let troubleshoot = |args: &[&str]| {
        let args = [&["troubleshoot"], args, &["-envoy-admin-endpoint", &admin]].concat();
        stdout(&agent.cli(&args))
    };
    assert!(troubleshoot(&["upstreams"]).contains("(explicit upstreams only) (1)\n\n  db\n"));
    let healthy = troubleshoot(&["proxy", "-upstream-envoy-id", "db"]);
    assert!(healthy.contains("has 1 healthy instances of 1") && !healthy.contains(" ! "), "{healthy}");
    agent.put_ok("/v1/agent/check/fail/db-up", "");
    wait_until("no healthy instance", || {
        troubleshoot(&["proxy", "-upstream-envoy-id", "db"]).contains("has 0 healthy instances of 1")
    });
    assert!(
        troubleshoot(&["proxy", "-upstream-envoy-id", "other"]).contains(" ! No listener for the upstream was found")
    );
    let ports = stdout(&agent.cli(&["troubleshoot", "ports", "-host", &agent.address, "-ports", "8500,1"]));
    assert!(
        ports.contains("TCP: Port 8500 on") && ports.contains("is open.") && ports.contains("Port 1 on"),
        "{ports}"
    );
}
