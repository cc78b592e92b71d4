//! Health checks of every type, registered over HTTP, and their status in the agent and the
//! catalog.

use crate::support::*;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};

/// Starts an agent with script checks enabled.
fn agent() -> TestAgent {
    dev().arg("-enable-script-checks").start()
}

fn register(agent: &TestAgent, id: &str, mut definition: Value) {
    let passive = ["TTL", "AliasService", "AliasNode"].iter().any(|key| definition.get(key).is_some());
    definition["ID"] = json!(id);
    definition["Name"] = json!(id);
    if !passive {
        definition["Interval"] = json!("1s");
    }
    agent.put_ok("/v1/agent/check/register", definition.to_string());
}

/// Returns the agent's local state of a check.
fn check(agent: &TestAgent, id: &str) -> Value {
    agent.get("/v1/agent/checks").json()[id].clone()
}

/// Waits until `predicate` accepts a check's output, and returns the check.
#[track_caller]
fn wait_for_output(agent: &TestAgent, id: &str, predicate: impl Fn(&str) -> bool) -> Value {
    let mut last = Value::Null;
    let start = std::time::Instant::now();
    while start.elapsed() < WAIT_TIMEOUT {
        last = check(agent, id);
        if last["Output"].as_str().is_some_and(&predicate) {
            return last;
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    panic!("{id} stays {last}");
}

/// Registers checks together and waits for each one's status and output.
#[track_caller]
fn assert_check_results(agent: &TestAgent, cases: &[(&str, Value, &str, String)]) {
    for (id, definition, _, _) in cases {
        register(agent, id, definition.clone());
    }
    for (id, definition, status, output) in cases {
        let state = wait_for_output(agent, id, |text| text == output);
        assert_eq!(state["Status"], *status, "{id} {definition}");
    }
}

/// Reserves a port without listening on it, for as long as the socket lives.
fn closed_port() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().expect("socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = socket.local_addr().expect("address").to_string();
    (socket, address)
}

/// Starts an HTTP server whose status depends on the path and whose body is the path.
fn http_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listener");
    let address = listener.local_addr().expect("address").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).is_ok_and(|len| len == 1) {
                head.push(byte[0]);
            }
            let text = String::from_utf8_lossy(&head).into_owned();
            let path = text.split(' ').nth(1).unwrap_or_default().to_owned();
            let status = match path.as_str() {
                "/busy" => "429 Too Many Requests",
                "/broken" => "503 Service Unavailable",
                _ => "200 OK",
            };
            let _ = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{path}", path.len());
        }
    });
    address
}

/// Starts a gRPC health server on which `web` is serving and `down` is not.
fn health_server() -> String {
    let (send, receive) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async move {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("listener");
            send.send(listener.local_addr().expect("address").to_string()).expect("the test waits");
            let (reporter, service) = tonic_health::server::health_reporter();
            reporter.set_service_status("web", tonic_health::ServingStatus::Serving).await;
            reporter.set_service_status("down", tonic_health::ServingStatus::NotServing).await;
            while let Ok((stream, _)) = listener.accept().await {
                let service = hyper_util::service::TowerToHyperService::new(service.clone());
                let io = hyper_util::rt::TokioIo::new(stream);
                let executor = hyper_util::rt::TokioExecutor::new();
                tokio::spawn(hyper::server::conn::http2::Builder::new(executor).serve_connection(io, service));
            }
        });
    });
    receive.recv().expect("the server starts")
}

#[test]
fn network_checks_report_status_and_output() {
    let agent = agent();
    let (web, health) = (http_server(), health_server());
    let (_socket, closed) = closed_port();
    let udp = UdpSocket::bind("127.0.0.1:0").expect("socket");
    let silent = udp.local_addr().expect("address").to_string();
    let dial_error = format!("dial tcp {closed}: connect: connection refused");
    let url = |path: &str| format!("http://{web}{path}");
    let cases = [
        ("http", json!({"HTTP": url("/fine")}), "passing", format!("HTTP GET {}: 200 OK Output: /fine", url("/fine"))),
        (
            "busy",
            json!({"HTTP": url("/busy")}),
            "warning",
            format!("HTTP GET {}: 429 Too Many Requests Output: /busy", url("/busy")),
        ),
        (
            "broken",
            json!({"HTTP": url("/broken"), "Method": "PUT"}),
            "critical",
            format!("HTTP PUT {}: 503 Service Unavailable Output: /broken", url("/broken")),
        ),
        (
            "http-closed",
            json!({"HTTP": format!("http://{closed}/")}),
            "critical",
            format!("Get \"http://{closed}/\": {dial_error}"),
        ),
        ("tcp", json!({"TCP": web}), "passing", format!("TCP connect {web}: Success")),
        ("tcp-closed", json!({"TCP": closed}), "critical", dial_error.clone()),
        ("udp", json!({"UDP": silent, "Timeout": "50ms"}), "passing", format!("UDP connect {silent}: Success")),
        ("grpc", json!({"GRPC": format!("{health}/web")}), "passing", format!("gRPC check {health}/web: success")),
        (
            "grpc-down",
            json!({"GRPC": format!("{health}/down")}),
            "critical",
            format!("gRPC {health}/down serving status: NOT_SERVING"),
        ),
        (
            "grpc-closed",
            json!({"GRPC": closed}),
            "critical",
            format!(
                "rpc error: code = Unavailable desc = connection error: desc = \"transport: Error while dialing: {dial_error}\""
            ),
        ),
        ("h2ping", json!({"H2PING": health, "H2PingUseTLS": false}), "passing", "HTTP2 ping was successful".to_owned()),
        ("h2ping-closed", json!({"H2PING": closed}), "critical", format!("Failed to dial to {closed}: {dial_error}")),
    ];
    assert_check_results(&agent, &cases);
    for (id, kind) in [("http", "http"), ("tcp", "tcp"), ("udp", "udp"), ("grpc", "grpc"), ("h2ping", "h2ping")] {
        assert_eq!(check(&agent, id)["Type"], kind);
    }
    // Status changes are synced to the catalog immediately.
    wait_until("the status in the catalog", || {
        let rows = agent.get("/v1/health/node/node1").json();
        rows.as_array().is_some_and(|rows| rows.iter().any(|row| row["CheckID"] == "tcp" && row["Status"] == "passing"))
    });
}

#[test]
fn scripts_are_run_limited_and_killed() {
    let agent = agent();
    let shell = |command: &str| json!({"Args": ["/bin/sh", "-c", command]});
    let mut slow = shell("echo before; sleep 1000 & sleep 1000");
    slow["Timeout"] = json!("200ms");
    let mut long = shell("seq 1 9");
    long["OutputMaxSize"] = json!(4);
    assert_check_results(
        &agent,
        &[
            ("zero", shell("echo ok; echo err >&2"), "passing", "ok\nerr\n".to_owned()),
            ("one", shell("echo w; exit 1"), "warning", "w\n".to_owned()),
            ("two", shell("echo c; exit 2"), "critical", "c\n".to_owned()),
            ("slow", slow, "critical", "Timed out (200ms) running check\n\nbefore\n".to_owned()),
            ("long", long, "passing", "Captured 4 of 18 bytes\n...\n8\n9\n".to_owned()),
            (
                "none",
                json!({"Args": ["/nonexistent"]}),
                "critical",
                "fork/exec /nonexistent: no such file or directory".to_owned(),
            ),
        ],
    );
}

#[test]
fn scripts_need_permission() {
    let agent = dev().start();
    let response =
        agent.put("/v1/agent/check/register", json!({"Name": "s", "Args": ["true"], "Interval": "1s"}).to_string());
    assert_eq!(response.status, 500);
    assert_eq!(
        response.text(),
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
    );
    assert_eq!(check(&agent, "s"), Value::Null);
    // Script checks from config files only need `-enable-local-script-checks`.
    let local = dev()
        .arg("-enable-local-script-checks")
        .file("check.json", &json!({"check": {"name": "s", "args": ["echo", "hi"], "interval": "1s"}}).to_string())
        .start();
    assert_eq!(wait_for_output(&local, "s", |output| output == "hi\n")["Status"], "passing");
}

#[test]
fn docker_check_reports_a_missing_docker_daemon() {
    // A machine with Docker has a daemon at the default path, so use another one there.
    let (host, socket) = if std::path::Path::new("/var/run/docker.sock").exists() {
        ("unix:///missing/docker.sock", "/missing/docker.sock")
    } else {
        ("", "/var/run/docker.sock")
    };
    let agent = dev().arg("-enable-script-checks").env("DOCKER_HOST", host).start();
    let output = format!(
        "create exec failed for container abc: Post \"http://{}/containers/abc/exec\": dial unix {socket}: connect: \
         no such file or directory",
        socket.replace('/', "%2F")
    );
    assert_check_results(
        &agent,
        &[("docker", json!({"DockerContainerID": "abc", "Args": ["true"]}), "critical", output)],
    );
}

#[test]
fn ttl_checks_accept_updates_and_expire() {
    let agent = agent();
    register(&agent, "t", json!({"TTL": "1h"}));
    for (verb, status) in [("pass", "passing"), ("warn", "warning"), ("fail", "critical")] {
        agent.put_ok(&format!("/v1/agent/check/{verb}/t?note=a%20{verb}"), "");
        let state = check(&agent, "t");
        assert_eq!((&state["Status"], &state["Output"]), (&json!(status), &json!(format!("a {verb}"))));
    }
    agent.put_ok("/v1/agent/check/update/t", json!({"Status": "passing", "Output": "x".repeat(5000)}).to_string());
    let output = format!("{} ... (captured 4096 of 5000 bytes)", "x".repeat(4096));
    assert_eq!(check(&agent, "t")["Output"], output);
    register(&agent, "short", json!({"TTL": "300ms"}));
    wait_for_output(&agent, "short", |output| output == "TTL expired");
    agent.put_ok("/v1/agent/check/pass/short?note=fine", "");
    let expired = "TTL expired (last output before timeout follows): fine";
    assert_eq!(wait_for_output(&agent, "short", |output| output == expired)["Status"], "critical");
}

#[test]
fn a_killed_agent_keeps_its_healthy_services_in_discovery() {
    let mut agent = server().arg("-enable-script-checks").start();
    let hold = agent.dir.join("hold");
    // After the restart the script hangs, so the status can only come from persisted state.
    let script = format!("test ! -e {} || exec sleep 1000; echo fine", hold.display());
    let service = |name: &str, check: Value| json!({"Name": name, "Check": check}).to_string();
    let active = json!({"CheckID": "active", "Args": ["/bin/sh", "-c", script], "Interval": "1s", "Timeout": "900s"});
    agent.put_ok("/v1/agent/service/register", service("web", active));
    agent.put_ok("/v1/agent/service/register", service("job", json!({"CheckID": "ttl", "TTL": "1h"})));
    agent.put_ok("/v1/agent/check/pass/ttl?note=done", "");
    let begins_healthy = json!({"CheckID": "new", "TTL": "1h", "Status": "passing"});
    agent.put_ok("/v1/agent/service/register", service("new", begins_healthy));
    wait_for_output(&agent, "active", |output| output == "fine\n");
    let stored = || {
        let files = std::fs::read_dir(agent.dir.join("data/checks/state")).into_iter().flatten().flatten();
        let texts = files.filter_map(|file| std::fs::read_to_string(file.path()).ok());
        texts.filter(|text| text.contains("\"passing\"")).count() == 3
    };
    wait_until("the results to be on disk", stored);
    std::fs::write(&hold, "").expect("written");
    agent.kill();
    agent.restart();
    for (service, id, output) in [("web", "active", "fine\n"), ("job", "ttl", "done"), ("new", "new", "")] {
        let state = check(&agent, id);
        assert_eq!((&state["Status"], &state["Output"]), (&json!("passing"), &json!(output)));
        let healthy = agent.get(&format!("/v1/health/service/{service}?passing")).json();
        assert_eq!(healthy.as_array().map(Vec::len), Some(1), "{service}");
    }
}

#[test]
fn first_failure_output_is_synced_immediately() {
    let agent = agent();
    // Checks start as critical, so only the output changes.
    register(&agent, "broken", json!({"Args": ["/bin/sh", "-c", "echo disk full; exit 2"]}));
    wait_until("the reason in the catalog", || {
        let rows = agent.get("/v1/health/state/critical").json();
        rows.as_array().is_some_and(|rows| rows.iter().any(|row| row["Output"] == "disk full\n"))
    });
}

#[test]
fn aliases_follow_a_service() {
    let agent = agent();
    let service = json!({"Name": "web", "Check": {"CheckID": "web-ttl", "Name": "web ttl", "TTL": "1h"}});
    agent.put_ok("/v1/agent/service/register", service.to_string());
    register(&agent, "alias", json!({"AliasService": "web"}));
    register(&agent, "lost", json!({"AliasService": "nope"}));
    wait_for_output(&agent, "lost", |output| output == "Service nope could not be found on node ");
    for (verb, status, output) in [
        ("pass", "passing", "All checks passing."),
        ("warn", "warning", "Aliased check \"web ttl\" failing: hm"),
        ("fail", "critical", "Aliased check \"web ttl\" failing: hm"),
        ("pass", "passing", "All checks passing."),
    ] {
        agent.put_ok(&format!("/v1/agent/check/{verb}/web-ttl?note=hm"), "");
        wait_until("the alias to follow", || {
            let state = check(&agent, "alias");
            state["Status"] == status && state["Output"] == output
        });
    }
}

#[test]
fn empty_check_field_in_a_registration_is_ignored() {
    let agent = agent();
    for (mut service, status) in [
        (json!({"Check": {}}), 200),
        (json!({"Check": {"Args": [], "TTL": null}}), 200),
        (json!({"Check": {"Name": "alive"}}), 400),
        (json!({"Checks": [{}]}), 400),
        (json!({"Port": 80, "Connect": {"SidecarService": {"Check": {}}}}), 200),
    ] {
        service["Name"] = json!("web");
        let response = agent.put("/v1/agent/service/register", service.to_string());
        assert_eq!(response.status, status, "{service}: {}", response.text());
    }
    // The sidecar's default checks.
    let checks = agent.get("/v1/agent/checks").json();
    let service_ids: Vec<_> = checks.as_object().expect("checks").values().map(|check| &check["ServiceID"]).collect();
    assert_eq!(service_ids, ["web-sidecar-proxy"; 2]);
}

#[test]
fn invalid_check_definitions_are_rejected_with_a_reason() {
    let agent = agent();
    for (definition, status, text) in [
        (json!({"Name": "x"}), 400, "Invalid check: TTL must be > 0 for TTL checks"),
        (
            json!({"Name": "x", "TTL": "1s", "HTTP": "http://x", "Interval": "1s"}),
            400,
            "Invalid check: Interval and TTL cannot both be specified",
        ),
        (
            json!({"Name": "x", "TCP": "x:1"}),
            400,
            "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        ),
        (
            json!({"Name": "x", "TTL": "1s", "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 1}),
            400,
            "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
        ),
        (json!({"Name": "x", "OSService": "ssh", "Interval": "1s"}), 500, "not implemented"),
    ] {
        let response = agent.put("/v1/agent/check/register", definition.to_string());
        assert_eq!((response.status, response.text().as_str()), (status, text), "{definition}");
    }
}
