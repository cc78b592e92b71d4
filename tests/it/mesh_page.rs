//! Runs `docs/mesh-tutorial.md` and the commands of `docs/mesh-envoy.md` verbatim.

use crate::support::mesh::*;
use crate::support::page::{Desk, blocks, has};
use crate::support::*;

const TUTORIAL: &str = include_str!("../../docs/mesh-tutorial.md");
const ENVOY_PAGE: &str = include_str!("../../docs/mesh-envoy.md");

#[test]
fn a_beginner_gets_from_two_services_to_a_denied_call() {
    if !has("curl") {
        println!("skipped: curl is not installed");
        return;
    }
    let steps = blocks(TUTORIAL);
    let (first, rest) = steps.split_first().expect("the page has steps");
    let setting = first.text.split('\'').nth(1).expect("an agent with a setting");
    assert!(first.text.starts_with("tribune agent -dev -hcl"), "{}", first.text);
    let agent = dev().hcl(setting).start();
    let desk = Desk::new();
    desk.run(&format!("export CONSUL_HTTP_ADDR={}", agent.http_address())).expect("a variable");
    let upstream = format!("{}:5432", agent.address);
    desk.place("localhost:5432", &upstream);
    let mut calls = Vec::new();
    for block in rest {
        if block.language == "hcl" {
            // All tests share one machine, so rewrite the services to use this test's address.
            let (name, text) = service_files(&agent, block);
            std::fs::write(desk.path().join(name), text).expect("written");
            continue;
        }
        for line in block.text.lines() {
            let command = line.split(" #").next().unwrap_or_default().trim_end();
            match command.strip_prefix("! ") {
                Some(refused) => {
                    wait_until("the denial", || desk.run(refused).is_err());
                    calls.push("refused".to_owned());
                }
                None if command.starts_with("python3 ") => {
                    let page = std::fs::read_to_string(desk.path().join("db/index.html")).expect("a page");
                    serve_text(&agent, 9000, page);
                }
                None if command.starts_with("curl ") => calls.push(desk.run_in_time(command).trim().to_owned()),
                None => drop(desk.run(command).unwrap_or_else(|error| panic!("{error}"))),
            }
        }
    }
    assert_eq!(calls, ["hello from db", "refused", "hello from db"]);
    assert!(agent.log().contains("caller=web rule=\"web => db\""), "the log names the rule");
}

#[test]
fn envoys_start_as_the_page_says() {
    if !has_envoy() {
        return;
    }
    let agent = dev().start();
    service(&agent, "db", parrot("db")).register(&agent);
    service(&agent, "web", 1).uses(&agent, "db", 5432).register(&agent);
    let _db = connect_envoy(&agent, &["-sidecar-for", "db"]);
    let shown = blocks(ENVOY_PAGE).into_iter().filter(|block| block.heading == "Starting Envoy").flat_map(|block| block.text.lines());
    let commands: Vec<&str> = shown.filter(|line| line.starts_with("$ tribune connect envoy")).collect();
    assert_eq!(commands.len(), 3);
    for command in commands {
        let command = command.split(" #").next().unwrap_or_default();
        let words: Vec<&str> = command.split_whitespace().skip_while(|word| *word != "envoy").skip(1).collect();
        let mut envoy = connect_envoy(&agent, &words);
        if words.contains(&"-bootstrap") {
            assert_eq!(envoy.wait_exit(), Some(0));
            assert!(envoy.log().contains("\"id\": \"web-sidecar-proxy\""), "{}", envoy.log());
        } else {
            reaches(&format!("{}:5432", agent.address), "db");
        }
    }
}

#[test]
fn an_envoy_needs_a_token_for_its_service() {
    if !has_envoy() {
        return;
    }
    let agent = dev().acl().start();
    service(&agent, "db", parrot("db")).register(&agent);
    service(&agent, "web", 1).uses(&agent, "db", 5432).register(&agent);
    decide(&agent, "web", "db", "allow");
    let (_, web) = agent.token(r#"service "web" { policy = "write" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#);
    let (_, db) = agent.token(r#"service "db" { policy = "write" } service_prefix "" { policy = "read" }"#);
    let _web = connect_envoy(&agent, &["-sidecar-for", "web", "-token", &web]);
    let address = format!("{}:5432", agent.address);
    // The token of another service is denied.
    let stranger = connect_envoy(&agent, &["-sidecar-for", "db", "-token", &web]);
    wait_until("the denial", || stranger.log().contains("closed: 7, Permission"));
    assert!(agent.log().contains("denied an xDS stream: proxy=db-sidecar-proxy"));
    assert!(greeting(&address).is_none());
    drop(stranger);
    let _db = connect_envoy(&agent, &["-sidecar-for", "db", "-token", &db]);
    reaches(&address, "db");
}

#[test]
fn troubleshooting_tells_what_an_envoy_knows() {
    if !has_envoy() {
        return;
    }
    let agent = dev().start();
    service(&agent, "db", parrot("db")).register(&agent);
    service(&agent, "web", 1).uses(&agent, "db", 5432).register(&agent);
    let admin = format!("{}:19000", agent.address);
    let _proxies = [
        connect_proxy(&agent, &["-sidecar-for", "db"]),
        connect_envoy(&agent, &["-sidecar-for", "web", "-admin-bind", &admin]),
    ];
    reaches(&format!("{}:5432", agent.address), "db");
    let ask = |words: &[&str]| {
        let words = [&["troubleshoot"], words, &["-envoy-admin-endpoint", &admin]].concat();
        stdout(&agent.cli(&words))
    };
    assert!(ask(&["upstreams"]).contains("(explicit upstreams only) (1)\n\n  db\n"));
    let well = ask(&["proxy", "-upstream-envoy-id", "db"]);
    assert!(well.contains("has 1 healthy instances of 1") && !well.contains(" ! "), "{well}");
    agent.put_ok("/v1/agent/check/fail/db-up", "");
    wait_until("no healthy instance", || {
        ask(&["proxy", "-upstream-envoy-id", "db"]).contains("has 0 healthy instances of 1")
    });
    assert!(ask(&["proxy", "-upstream-envoy-id", "other"]).contains(" ! No listener for the upstream was found"));
    let ports = stdout(&agent.cli(&["troubleshoot", "ports", "-host", &agent.address, "-ports", "8500,1"]));
    assert!(
        ports.contains("TCP: Port 8500 on") && ports.contains("is open.") && ports.contains("Port 1 on"),
        "{ports}"
    );
}
