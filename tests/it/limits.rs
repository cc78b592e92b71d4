//! Agent limits (`docs/limits.md`): a real client exceeds each limit, and the agent must count it.

use crate::support::cluster::*;
use crate::support::*;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Counters are read in Prometheus format, which is cumulative and not split into intervals.
const TELEMETRY_CONFIG: &str = "telemetry { prometheus_retention_time = \"10m\" disable_hostname = true }";

/// Returns how often a limit was exceeded.
pub fn exceeded(agent: &TestAgent, limit: &str) -> u64 {
    metric_value(agent, &format!("consul_limits_exceeded{{limit=\"{limit}\"}} "))
}

/// Returns the value of a Prometheus series. `series` must include the trailing space.
pub fn metric_value(agent: &TestAgent, series: &str) -> u64 {
    let text = agent.get("/v1/agent/metrics?format=prometheus").text();
    let value = text.lines().find_map(|line| line.strip_prefix(series));
    value.map_or(0, |value| value.parse::<f64>().expect("a number") as u64)
}

/// Returns a builder for a dev agent with Prometheus metrics.
pub fn dev_with_metrics() -> AgentBuilder {
    dev().file("counted.hcl", TELEMETRY_CONFIG)
}

/// Connects to the HTTP API.
fn connect(agent: &TestAgent) -> TcpStream {
    let stream = TcpStream::connect(agent.http_address()).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    stream
}

/// Sends raw bytes and reads one response.
fn send_raw(agent: &TestAgent, bytes: &[u8]) -> Response {
    let mut stream = connect(agent);
    stream.write_all(bytes).expect("sent");
    read_response(&mut BufReader::new(stream), false).expect("a response")
}

const RETRY_ELSEWHERE: &str = "rate limit exceeded, try again later or against a different server";
const RETRY_LATER: &str = "rate limit exceeded for operation that can only be performed by the leader, try again later";

#[test]
fn server_rejects_requests_over_its_rate_limits() {
    let agent = dev_with_metrics().start();
    // Applied by reload, because at startup the limit would keep the agent from registering itself.
    let limits = "limits { request_limits { mode = \"enforcing\" read_rate = 5 write_rate = 0 } }";
    agent.write_config("limits.hcl", limits);
    agent.cli_ok(&["reload"]);
    let write = agent.put("/v1/kv/a", "x");
    assert_eq!((write.status, write.text().as_str()), (503, RETRY_LATER), "writes cannot be retried on another server");
    let rejected = wait_for("a read beyond the rate", || {
        let response = agent.get("/v1/kv/a");
        (response.status != 404).then_some(response)
    });
    assert_eq!((rejected.status, rejected.text().as_str()), (429, RETRY_ELSEWHERE));
    for exempt in ["/v1/status/leader", "/v1/operator/raft/configuration", "/v1/agent/self"] {
        assert_eq!(agent.get(exempt).status, 200, "{exempt}");
    }
    let series = "consul_rpc_rate_limit_exceeded{limit_type=\"global/write\",mode=\"enforcing\",op=\"KVS.Apply\"} ";
    assert!(metric_value(&agent, series) >= 1, "{}", agent.get("/v1/agent/metrics?format=prometheus").text());
    let log = agent.log();
    assert!(log.contains("RPC exceeded allowed rate limit: rpc=KVS.Apply"), "{log}");
    assert!(log.contains("limit_type=global/read limit_enforced=true"), "{log}");
    let cli = agent.cli(&["kv", "put", "a", "x"]);
    assert_eq!(cli.status.code(), Some(1));
    assert!(stderr(&cli).contains(RETRY_LATER), "{}", stderr(&cli));
}

#[test]
fn request_limits_support_permissive_mode_and_reload() {
    let agent = dev_with_metrics()
        .file("limits.hcl", "limits { request_limits { mode = \"permissive\" read_rate = 0 write_rate = 0 } }")
        .start();
    agent.put_ok("/v1/kv/a", "x");
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "x");
    let series = "consul_rpc_rate_limit_exceeded{limit_type=\"global/read\",mode=\"permissive\",op=\"KVS.Get\"} ";
    assert!(metric_value(&agent, series) >= 1);
    assert!(agent.log().contains("limit_enforced=false"), "{}", agent.log());
    let reload = |mode: &str| {
        let config = format!("limits {{ request_limits {{ mode = \"{mode}\" write_rate = 0 }} }}");
        agent.write_config("limits.hcl", &config);
        let output = agent.cli(&["reload"]);
        assert!(output.status.success(), "{}", stderr(&output));
    };
    reload("enforcing");
    assert_eq!(agent.put("/v1/kv/a", "y").status, 503);
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "x", "reads have no limit now");
    reload("disabled");
    agent.put_ok("/v1/kv/a", "z");
    agent.write_config("limits.hcl", "limits { request_limits { mode = \"strict\" } }");
    let rejected = agent.cli(&["reload"]);
    assert!(
        stderr(&rejected).contains("limits.request_limits.mode: invalid mode: \"strict\""),
        "{}",
        stderr(&rejected)
    );
    agent.put_ok("/v1/kv/a", "still unlimited");
}

#[test]
fn client_agent_relays_server_rate_limits_and_has_its_own() {
    let limited = "limits { request_limits { mode = \"enforcing\" read_rate = -1 write_rate = 0 } }";
    let cluster = cluster(1);
    let client = cluster.client("c1").file("counted.hcl", TELEMETRY_CONFIG).start();
    wait_until("the client agent", || client.try_put("/v1/kv/a", "x").is_ok_and(|response| response.status == 200));
    let server = &cluster.servers[0];
    server.write_config("limits.hcl", limited);
    server.cli_ok(&["reload"]);
    let rejected = client.put("/v1/kv/a", "y");
    assert_eq!(
        (rejected.status, rejected.text().as_str()),
        (503, format!("rpc error making call: {RETRY_LATER}").as_str())
    );
    server.write_config("limits.hcl", "");
    server.cli_ok(&["reload"]);
    client.put_ok("/v1/kv/a", "z");

    client.write_config("limits.hcl", "limits { rpc_rate = 0.001 rpc_max_burst = 2 }");
    client.cli_ok(&["reload"]);
    let rejected = wait_for("a call beyond the burst", || {
        let response = client.get("/v1/kv/a");
        (response.status != 200).then_some(response)
    });
    assert_eq!((rejected.status, rejected.text().as_str()), (429, "RPC rate limit exceeded"));
    assert!(metric_value(&client, "consul_client_rpc_exceeded ") >= 1);
    client.write_config("limits.hcl", "limits { rpc_rate = -1 }");
    client.cli_ok(&["reload"]);
    assert_eq!(client.get("/v1/kv/a?raw").text(), "z");
}

#[test]
fn follower_retries_a_write_that_the_leader_rate_limits() {
    let cluster = cluster(3);
    let leader = &cluster.servers[cluster.leader()];
    let follower = &cluster.servers[cluster.follower()];
    leader.write_config("limits.hcl", "limits { request_limits { mode = \"enforcing\" write_rate = 0 } }");
    leader.cli_ok(&["reload"]);
    let rejected = follower.put("/v1/kv/a", "x");
    assert_eq!((rejected.status, rejected.text().contains(RETRY_LATER)), (503, true), "{}", rejected.text());
    let address = follower.http_address();
    let writer =
        std::thread::spawn(move || request(&address, "PUT", "/v1/kv/b", &[], b"x").expect("a response").status);
    leader.write_config("limits.hcl", "");
    leader.cli_ok(&["reload"]);
    writer.join().expect("the writer ends");
    wait_until("a write again", || follower.put("/v1/kv/c", "x").status == 200);
}

#[test]
fn rpc_connections_are_limited_per_client_address() {
    let agent = dev_with_metrics()
        .file("limits.hcl", "limits { rpc_max_conns_per_client = 3 rpc_handshake_timeout = \"60s\" }")
        .start();
    let open = || {
        let stream = TcpStream::connect((agent.address.as_str(), 8300)).expect("a connection");
        stream.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
        stream
    };
    let is_open = |stream: &mut TcpStream| !matches!(stream.read(&mut [0]), Ok(0));
    let mut retained: Vec<TcpStream> = (0..3).map(|_| open()).collect();
    assert!(retained.iter_mut().all(is_open));
    assert!(!is_open(&mut open()), "the fourth is closed immediately");
    assert!(exceeded(&agent, "limits.rpc_max_conns_per_client") >= 1);
    agent.write_config("limits.hcl", "limits { rpc_max_conns_per_client = 4 }");
    agent.cli_ok(&["reload"]);
    assert!(is_open(&mut open()), "a reload raises the limit");
    assert!(retained.iter_mut().all(is_open));
}

#[test]
fn idle_rpc_connection_hits_the_handshake_timeout() {
    let agent = dev_with_metrics().file("limits.hcl", "limits { rpc_handshake_timeout = \"300ms\" }").start();
    let mut stream = TcpStream::connect((agent.address.as_str(), 8300)).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    assert_eq!(stream.read(&mut [0]).expect("EOF"), 0);
    assert!(exceeded(&agent, "limits.rpc_handshake_timeout") >= 1);
}

#[test]
fn https_handshake_times_out() {
    let ca = tls::TestCa::new("one");
    let files = ca.issue("agent", &["localhost"], tls::Validity::Valid);
    let config = format!(
        "limits {{ https_handshake_timeout = \"300ms\" }} ports {{ https = 8501 }}
        tls {{ https {{ cert_file = {:?} key_file = {:?} }} }}",
        files.cert, files.key
    );
    let agent = dev_with_metrics().file("limits.hcl", &config).start();
    let mut stream = TcpStream::connect((agent.address.as_str(), 8501)).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    assert_eq!(stream.read(&mut [0]).expect("EOF"), 0);
    wait_until("the count", || exceeded(&agent, "limits.https_handshake_timeout") >= 1);
}

#[test]
fn body_header_and_endpoint_limits_are_enforced_and_counted() {
    let config = "limits { kv_max_value_size = 100 txn_max_req_len = 100 }
        http_config { max_header_bytes = 8192 block_endpoints = [\"/v1/agent/host\"] use_cache = false }";
    let agent = dev_with_metrics().file("limits.hcl", config).start();
    assert_eq!(agent.put("/v1/kv/a", vec![b'x'; 101]).status, 413);
    assert!(exceeded(&agent, "limits.kv_max_value_size") >= 1);
    assert_eq!(agent.put("/v1/txn", format!("[{}]", " ".repeat(200))).status, 413);
    assert!(exceeded(&agent, "limits.txn_max_req_len") >= 1);
    assert_eq!(agent.get("/v1/agent/host").text(), "Endpoint is blocked by agent configuration");
    assert!(exceeded(&agent, "http_config.block_endpoints") >= 1);
    assert_eq!(agent.get("/v1/catalog/services?cached").header("x-cache"), None, "the cache is switched off");

    let long = format!("GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nX-Long: {}\r\n\r\n", "x".repeat(100_000));
    assert_eq!(send_raw(&agent, long.as_bytes()).status, 431);
    let many: String = (0..5000).map(|number| format!("X-{number}: y\r\n")).collect();
    let many = format!("GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n{many}\r\n");
    assert_eq!(send_raw(&agent, many.as_bytes()).status, 431);
    wait_until("both to be counted", || exceeded(&agent, "http_config.max_header_bytes") >= 2);

    let deep = format!("{{\"Name\":\"web\",\"Proxy\":{{\"Config\":{}{}}}}}", "[".repeat(100_000), "]".repeat(100_000));
    let rejected = agent.put("/v1/agent/service/register", deep);
    assert_eq!((rejected.status, rejected.text().as_str()), (400, "Request decode failed: exceeded max depth"));
    assert!(exceeded(&agent, "http.json_depth") >= 1);
    let many = format!("{{\"Name\":\"web\",\"Proxy\":{{\"Config\":{{\"k\":[{}1]}}}}}}", "1,".repeat(1 << 16));
    let rejected = agent.put("/v1/agent/service/register", many);
    let text = "Request decode failed: exceeded max number of values";
    assert_eq!((rejected.status, rejected.text().as_str()), (400, text));
    assert!(exceeded(&agent, "http.json_values") >= 1);
    assert_eq!(agent.get("/v1/agent/services").json(), serde_json::json!({}), "nothing was registered");
}

#[test]
fn writes_from_other_networks_and_large_transactions_are_counted() {
    let agent = dev_with_metrics().start();
    let operations = format!("[{}]", ["{}"; 129].join(","));
    assert_eq!(agent.put("/v1/txn", operations).status, 413);
    assert!(exceeded(&agent, "http.txn_operations") >= 1);
    let agent = dev_with_metrics().arg("-allow-write-http-from=10.0.0.0/8").start();
    assert_eq!(agent.put("/v1/kv/a", "x").text(), "Access is restricted");
    assert!(exceeded(&agent, "http_config.allow_write_http_from") >= 1);
}

#[test]
fn concurrent_requests_are_limited_per_client() {
    let agent = dev_with_metrics().file("limits.hcl", "limits { http_max_conns_per_client = 4 }").start();
    agent.put_ok("/v1/kv/a", "x");
    let index = agent.get("/v1/kv/a").index();
    let url = format!("http://{}/v1/kv/a?wait=60s&index={index}", agent.http_address());
    // reqwest needs a crypto provider even without TLS. One may already be installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    // All requests share one HTTP/2 connection. 64 may block, and the rest are rejected.
    let rejected_total = runtime.block_on(async {
        let client = reqwest::Client::builder().http2_prior_knowledge().build().expect("a client");
        let mut waiting = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let pending = client.get(&url).send();
            waiting.spawn(async move { pending.await.map(|response| response.status().as_u16()) });
        }
        let mut rejected = 0;
        while rejected < 36 {
            let response = waiting.join_next().await.expect("more responses").expect("a task");
            assert_eq!(response.expect("a response"), 429);
            rejected += 1;
        }
        rejected
    });
    assert_eq!(rejected_total, 36);
    drop(runtime);
    wait_until("request slots to be free", || {
        request(&agent.http_address(), "GET", "/v1/status/leader", &[], b"")
            .is_ok_and(|response| response.status == 200)
    });
    assert!(exceeded(&agent, "http.requests_per_client") >= 36);
}

#[test]
fn connections_over_the_limit_get_429_and_are_counted() {
    let agent = dev_with_metrics().file("limits.hcl", "limits { http_max_conns_per_client = 2 }").start();
    let text = wait_for("a 429 response", || {
        let retained: Vec<TcpStream> = (0..2).map(|_| connect(&agent)).collect();
        let mut surplus = connect(&agent);
        let mut text = String::new();
        surplus.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").ok()?;
        surplus.read_to_string(&mut text).ok()?;
        drop(retained);
        text.contains("429").then_some(text)
    });
    assert!(text.starts_with("HTTP/1.1 429 Too Many Requests\r\n"), "{text}");
    assert!(text.contains("Connection: close\r\n"), "{text}");
    let body = "Your IP is issuing too many concurrent connections, please rate limit your calls\n";
    assert!(text.ends_with(body), "{text}");
    // Earlier connections may still be closing.
    let try_connect = || {
        let mut stream = connect(&agent);
        stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n").ok()?;
        let response = read_response(&mut BufReader::new(stream.try_clone().ok()?), false).ok()?;
        (response.status == 200).then_some(stream)
    };
    let retained = wait_for("two free connection slots", || Some([try_connect()?, try_connect()?]));
    for command in [&["members"][..], &["kv", "get", "x"], &["info"], &["leave"], &["catalog", "nodes"]] {
        let reported = stderr(&agent.cli(command));
        assert!(
            reported.contains("429 (Your IP is issuing too many concurrent connections"),
            "{command:?}: {reported}"
        );
    }
    drop(retained);
    agent.write_config("limits.hcl", "limits { http_max_conns_per_client = 100 }");
    wait_until("the reload", || agent.try_put("/v1/agent/reload", "").is_ok_and(|response| response.status == 200));
    let many: Vec<u16> = (0..10)
        .map(|_| connect(&agent))
        .map(|mut stream| {
            stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
            read_response(&mut BufReader::new(stream), false).expect("a response").status
        })
        .collect();
    assert_eq!(many, [200; 10]);
    assert!(exceeded(&agent, "limits.http_max_conns_per_client") >= 1);
}

#[test]
fn rpc_to_an_unresponsive_server_hits_the_client_timeout() {
    let cluster = cluster(1);
    let client = cluster.start_client("c1");
    wait_until("the client agent", || client.try_put("/v1/kv/a", "x").is_ok_and(|response| response.status == 200));
    client.write_config("limits.hcl", "limits { rpc_client_timeout = \"500ms\" }");
    client.cli_ok(&["reload"]);
    let server = &cluster.servers[0];
    server.pause();
    let response = client.put("/v1/kv/a", "y");
    server.resume();
    assert_eq!(response.status, 500);
    assert!(response.text().contains("i/o deadline reached"), "{}", response.text());
}

#[test]
fn script_checks_and_remote_exec_are_off_by_default() {
    let script = r#"{"Name":"s","Args":["/bin/true"],"Interval":"10s"}"#;
    let disabled = "Scripts are disabled on this agent";
    for (config, remote, local) in [
        ("", false, false),
        ("enable_local_script_checks = true", false, true),
        ("enable_script_checks = true", true, true),
    ] {
        let agent = dev().file("scripts.hcl", config).start();
        let response = agent.put("/v1/agent/check/register", script);
        assert_eq!(response.status == 200, remote, "{config}: {}", response.text());
        assert_eq!(response.text().contains(disabled), !remote, "{config}: {}", response.text());
        let local_check = "check { id = \"own\" name = \"own\" args = [\"/bin/true\"] interval = \"10s\" }";
        agent.write_config("check.hcl", local_check);
        let reload = agent.cli(&["reload"]);
        assert_eq!(reload.status.success(), local, "{config}: {}", stderr(&reload));
    }
    let agent = dev().start();
    let start = Instant::now();
    let output = agent.cli(&["exec", "-wait=200ms", "-wait-repl=100ms", "echo", "hello"]);
    let all = stdout(&output) + &stderr(&output);
    assert!(!all.contains("hello"), "no agent runs the command: {all}");
    assert!(start.elapsed() < WAIT_TIMEOUT);
}

#[test]
fn unprintable_paths_are_rejected_unless_allowed() {
    let strict = dev().start();
    assert_eq!(strict.put("/v1/kv/a%01", "x").status, 400);
    let allowing = dev().arg("-hcl=disable_http_unprintable_char_filter = true").start();
    assert_eq!(allowing.put("/v1/kv/a%01", "x").status, 200);
}

#[test]
fn keyring_file_can_be_disabled() {
    let key = "3q2+796tvu/erb7v3q2+796tvu/erb7v3q2+796tvu8=";
    for (config, exists) in [("", true), ("disable_keyring_file = true", false)] {
        let agent = server().arg(format!("-encrypt={key}")).file("keyring.hcl", config).start();
        assert_eq!(agent.dir.join("data/serf/local.keyring").exists(), exists, "{config}");
    }
}

#[test]
fn request_bodies_have_a_default_size_limit() {
    let agent = dev_with_metrics().start();
    let rejected = agent.put("/v1/agent/service/register", vec![b' '; (2 << 20) + 1]);
    assert_eq!((rejected.status, rejected.text().as_str()), (413, "Request body too large, max size: 2097152 bytes."));
    assert!(exceeded(&agent, "http.body_bytes") >= 1);
}

#[test]
fn oversized_entries_are_rejected_before_raft_by_every_agent() {
    // In a debug build, decoding these requests can keep the leader busy for longer than the short
    // election and failure detection timeouts of the tests.
    let slow = "performance { raft_multiplier = 5 }\ngossip_lan { suspicion_mult = 200 }";
    let cluster = cluster_with(3, |builder| builder.hcl(slow));
    let client = cluster.client("c1").hcl(slow).start();
    wait_until("the client agent", || client.try_put("/v1/kv/a", "x").is_ok_and(|response| response.status == 200));
    let follower = &cluster.servers[cluster.follower()];
    // These are short as JSON, but long once encoded with all their fields.
    let upstream = |n: usize| format!("{{\"DestinationName\":\"{n:0475}\",\"LocalBindPort\":{n}}}");
    let upstreams = (1..4000).map(upstream).collect::<Vec<_>>().join(",");
    let proxy = format!("{{\"DestinationServiceName\":\"w\",\"Upstreams\":[{upstreams}]}}");
    let service = format!("{{\"Name\":\"web\",\"Kind\":\"connect-proxy\",\"Port\":1,\"Proxy\":{proxy}}}");
    let checks = vec![serde_json::json!({ "Name": "c".repeat(480) }); 4000];
    let node = serde_json::json!({ "Node": "n".repeat(1040), "Address": "a", "Checks": checks }).to_string();
    for agent in [&client, follower] {
        for (path, body) in [("/v1/agent/service/register", &service), ("/v1/catalog/register", &node)] {
            let rejected = agent.put(path, body);
            assert_eq!(rejected.status, 400, "{path}: {}", rejected.text());
            assert!(rejected.text().contains("Request cannot be stored: longer than "), "{path}: {}", rejected.text());
        }
        assert_eq!(agent.get("/v1/agent/services").json(), serde_json::json!({}), "nothing was registered");
        agent.put_ok("/v1/kv/a", "x");
    }
}

/// Appends the contents of all Rust files under a directory to `into`.
fn read_sources(dir: &std::path::Path, into: &mut String) {
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        let path = entry.path();
        if path.is_dir() {
            read_sources(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push_str(&std::fs::read_to_string(path).expect("a file"));
        }
    }
}

#[test]
fn limits_page_names_existing_counters_and_tests() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(root.join("docs/limits.md")).expect("the page");
    let mut code = String::new();
    read_sources(&root.join("src"), &mut code);
    read_sources(&root.join("tests/it"), &mut code);
    let mut rows = 0;
    for row in page.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| Limit |")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [_, _, _, counter, tests] = cells[..] else { panic!("expected five cells: {row}") };
        let code_spans = |cell: &str| cell.split('`').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>();
        for counter in code_spans(counter) {
            assert!(code.contains(&format!("\"{counter}\"")), "no counter {counter}");
        }
        assert!(!code_spans(tests).is_empty(), "no test: {row}");
        for test in code_spans(tests) {
            assert!(code.contains(&format!("fn {test}(")), "no test {test}");
        }
        rows += 1;
    }
    assert!(rows > 40, "{rows} rows");
}

#[test]
fn overly_complex_filters_are_rejected_quickly() {
    let agent = dev_with_metrics().start();
    let start = Instant::now();
    let large: Vec<String> = (200..230).map(|times| format!("Node+matches+`%5CpL%7B{times}%7D`")).collect();
    for (terms, text, counter) in [
        (large, "expression too large", "filter.patterns"),
        (vec!["Node+matches+a".to_owned(); 33], "the expression has 33 patterns", "filter.patterns"),
        (vec!["Node==a".to_owned(); 1025], "the expression has 1025 comparisons", "filter.size"),
    ] {
        let before = exceeded(&agent, counter);
        let response = agent.get(&format!("/v1/catalog/nodes?filter={}", terms.join("+or+")));
        assert_eq!(response.status, 500);
        assert!(response.text().contains(text), "{}", response.text());
        assert!(exceeded(&agent, counter) > before, "{counter}");
    }
    let event = agent.put("/v1/event/fire/deploy?node=%5CpL%7B500%7D", "");
    assert!(event.text().contains("expression too large"), "{}", event.text());
    let template = r#"{"Name": "t", "Template": {"Type": "name_prefix_match", "Regexp": "\\pL{500}"}, "Service": {"Service": "a"}}"#;
    let query = agent.send("POST", "/v1/query", template);
    assert!(query.text().contains("expression too large"), "{}", query.text());
    assert!(start.elapsed() < WAIT_TIMEOUT, "{:?}", start.elapsed());
}
