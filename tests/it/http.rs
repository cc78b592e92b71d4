//! The HTTP server: routing, headers, JSON formatting, CSRF protection, limits, blocking queries
//! and streaming (`spec/http-api.md` 1).

use crate::support::*;
use flate2::read::GzDecoder;
use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

const UNKNOWN_API: &str = "Invalid URL path: not a recognized HTTP API endpoint\n";
const UNKNOWN_PATH: &str = "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n";

#[test]
fn paths_are_routed_redirected_or_rejected() {
    let agent = dev().start();
    // Target, status, Location, body.
    let cases: &[(&str, u16, &str, &str)] = &[
        ("/v1/nope", 404, "", UNKNOWN_API),
        ("/nope", 404, "", UNKNOWN_PATH),
        ("/v1/status/leader/", 404, "", UNKNOWN_API),
        ("/v1/kv", 301, "/v1/kv/", "<a href=\"/v1/kv/\">Moved Permanently</a>.\n\n"),
        (
            "/v1/catalog/service?a=b",
            301,
            "/v1/catalog/service/?a=b",
            "<a href=\"/v1/catalog/service/?a=b\">Moved Permanently</a>.\n\n",
        ),
        (
            "//v1/./catalog/x/../nodes?pretty&b",
            301,
            "/v1/catalog/nodes?pretty&b",
            "<a href=\"/v1/catalog/nodes?pretty&amp;b\">Moved Permanently</a>.\n\n",
        ),
        ("/", 301, "ui/", "<a href=\"ui/\">Moved Permanently</a>.\n\n"),
        ("/v1/%01", 400, "", ""),
        ("/v1/kv/a?x=%zz", 500, "", ""),
        ("/v1/kv/", 400, "", "Missing key name"),
        ("/v1/health/service/", 400, "", "Missing service name"),
        ("/v1/kv/a?index=-1", 400, "", "Invalid index"),
        ("/v1/kv/a?wait=10", 400, "", "Invalid wait time"),
        ("/v1/kv/a?ns=x", 400, "", "Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature"),
        (
            "/v1/catalog/nodes?partition=x",
            400,
            "",
            "Invalid query parameter: \"partition\" - Partitions are a Consul Enterprise feature",
        ),
        ("/v1/acl/tokens", 401, "", "ACL support disabled"),
        ("/robots.txt", 200, "", "# http://www.robotstxt.org\nUser-agent: *\nDisallow: *\n"),
    ];
    for (target, status, location, body) in cases {
        let response = agent.get(target);
        assert_eq!(response.status, *status, "{target}");
        assert_eq!(response.header("location").unwrap_or(""), *location, "{target}");
        assert_eq!(response.text(), *body, "{target}");
    }
    let page = agent.get("/ui/anything");
    assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert_eq!(page.header("x-consul-default-acl-policy"), None, "the UI is no endpoint");
}

#[test]
fn write_to_an_unclean_path_is_redirected_with_307() {
    let agent = dev().start();
    for (target, clean) in [
        ("/v1/catalog//register", "/v1/catalog/register"),
        ("/v1/./agent/../catalog/register?x=1", "/v1/catalog/register?x=1"),
        ("/v1/agent/service//register", "/v1/agent/service/register"),
        ("/v1/kv", "/v1/kv/"),
    ] {
        let moved = agent.put(target, r#"{"Node":"n","Address":"10.0.0.1"}"#);
        assert_eq!((moved.status, moved.header("location")), (307, Some(clean)), "{target}");
    }
}

/// Percent-encodes a name as one path segment.
fn segment(name: &str) -> String {
    name.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Names with special meaning in paths, logs or URLs.
const ODD_NAMES: [&str; 12] = [
    "/",
    "//a",
    "a//b/",
    ".",
    "..",
    "a/../b",
    "http://x:1//y?z=1#f",
    "a%2Fb",
    "deregister/a",
    "register",
    "sp ace+",
    "\u{e9}",
];

#[test]
fn every_key_can_be_written_read_listed_and_deleted() {
    let agent = dev().start();
    let unprintable = ["a\nb", "\u{2028}", "\u{1}/"];
    for key in unprintable {
        let set = serde_json::json!([{ "KV": { "Verb": "set", "Key": key, "Value": "MQ==" } }]);
        agent.put_ok("/v1/txn", set.to_string());
        assert_eq!(agent.put(&format!("/v1/kv/{}", segment(key)), "2").status, 400, "{key:?}");
    }
    for key in ODD_NAMES {
        // Send the key verbatim where a URL allows it, and escaped otherwise.
        let target = if key.contains(['?', '%', ' ', '\u{e9}']) { segment(key) } else { key.to_owned() };
        agent.put_ok(&format!("/v1/kv/{target}"), "1");
    }
    let mut all: Vec<&str> = ODD_NAMES.into_iter().chain(unprintable).collect();
    all.sort_unstable();
    assert_eq!(agent.get("/v1/kv/?keys").json(), serde_json::json!(all));
    for key in all {
        let target = format!("/v1/kv/{}", segment(key));
        assert_eq!(agent.get(&format!("{target}?raw")).text(), "1", "{key:?}");
        assert_eq!(agent.get(&format!("{target}?keys")).json()[0], key);
        assert_eq!((agent.delete(&target).status, agent.get(&target).status), (200, 404), "{key:?}");
    }
    assert_eq!(agent.get("/v1/kv/?keys").json(), serde_json::json!([]));
}

#[test]
fn every_accepted_id_can_be_deregistered() {
    let agent = dev().start();
    for id in ODD_NAMES.into_iter().chain(["a\nb", "\u{2028}"]) {
        let service = serde_json::json!({ "ID": id, "Name": "web", "Check": { "TTL": "1h" } });
        agent.put_ok("/v1/agent/service/register", service.to_string());
        let check = serde_json::json!({ "ID": id, "Name": "c", "TTL": "1h" });
        agent.put_ok("/v1/agent/check/register", check.to_string());
        let id = segment(id);
        assert_eq!(agent.get(&format!("/v1/agent/service/{id}")).status, 200, "{id}");
        agent.put_ok(&format!("/v1/agent/check/pass/{id}"), "");
        agent.put_ok(&format!("/v1/agent/check/deregister/{id}"), "");
        agent.put_ok(&format!("/v1/agent/service/maintenance/{id}?enable=true"), "");
        agent.put_ok(&format!("/v1/agent/service/deregister/{id}"), "");
    }
    // Old clients do not escape IDs.
    agent.put_ok("/v1/agent/service/register", r#"{"ID":"http://x//../y","Name":"web"}"#);
    agent.put_ok("/v1/agent/service/deregister/http://x//../y", "");
    assert_eq!(agent.get("/v1/agent/services").json(), serde_json::json!({}));
    assert_eq!(agent.get("/v1/agent/checks").json(), serde_json::json!({}));
}

#[test]
fn unsupported_methods_return_405_with_allow() {
    let agent = dev().start();
    let wrong = agent.send("POST", "/v1/kv/a", "x");
    assert_eq!((wrong.status, wrong.text().as_str()), (405, "method POST not allowed"));
    assert_eq!(wrong.header("allow"), Some("OPTIONS,GET,PUT,DELETE"));
    assert_eq!(wrong.header("vary"), Some("Accept-Encoding"));
    let options = agent.send("OPTIONS", "/v1/operator/autopilot/configuration", "");
    assert_eq!((options.status, options.text().as_str()), (200, ""));
    assert_eq!(options.header("allow"), Some("OPTIONS,GET,PUT"));
    let head = agent.send("HEAD", "/v1/status/leader", "");
    assert_eq!((head.status, head.header("allow")), (405, Some("OPTIONS,GET")));
}

#[test]
fn read_responses_have_the_expected_headers() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/a", "value");
    let health = agent.get("/v1/health/service/consul?stale");
    let expected = [
        ("content-type", "application/json"),
        ("vary", "Accept-Encoding"),
        ("x-consul-knownleader", "true"),
        ("x-consul-lastcontact", "0"),
        ("x-consul-effective-consistency", "stale"),
        ("x-consul-query-backend", "blocking-query"),
        ("x-consul-default-acl-policy", "allow"),
    ];
    for (name, value) in expected {
        assert_eq!(health.header(name), Some(value), "{name}");
    }
    assert!(health.index() > 0);
    let raw = agent.get("/v1/kv/a?raw");
    assert_eq!((raw.status, raw.text().as_str()), (200, "value"));
    let expected = [
        ("content-type", "text/plain"),
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", "sandbox"),
        ("content-length", "5"),
    ];
    for (name, value) in expected {
        assert_eq!(raw.header(name), Some(value), "{name}");
    }
    assert_eq!(raw.header("x-consul-effective-consistency"), None, "not on keys");
    let missing = agent.get("/v1/kv/none");
    assert_eq!((missing.status, missing.body.len()), (404, 0));
    assert!(missing.headers.contains_key("x-consul-index"));
    let leader = agent.get("/v1/status/leader");
    assert_eq!(leader.header("x-consul-index"), None);
    // Header names are sent in the same case as Consul's.
    let mut stream = TcpStream::connect(agent.http_address()).expect("a connection");
    stream.write_all(b"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("sent");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response");
    for name in ["\r\nX-Consul-Index: ", "\r\nX-Consul-Knownleader: ", "\r\nContent-Type: ", "\r\nVary: "] {
        assert!(text.contains(name), "{name:?} in {text}");
    }
}

#[test]
fn json_is_compact_on_servers_and_indented_in_development() {
    let development = dev().start();
    let compact = server().start();
    for agent in [&development, &compact] {
        agent.put_ok("/v1/kv/a", "<&>");
    }
    let text = compact.get("/v1/kv/?keys").text();
    assert_eq!(text, "[\"a\"]");
    assert_eq!(compact.get("/v1/kv/?keys&pretty").text(), "[\n    \"a\"\n]\n");
    assert_eq!(development.get("/v1/kv/?keys").text(), "[\n    \"a\"\n]");
    assert_eq!(development.get("/v1/kv/?keys&pretty").text(), "[\n    \"a\"\n]\n");
    compact.put_ok("/v1/kv/%3Cb%3E%26", "x");
    assert_eq!(compact.get("/v1/kv/?keys").text(), "[\"\\u003cb\\u003e\\u0026\",\"a\"]");
}

#[test]
fn large_responses_are_gzipped_when_accepted() {
    let agent = server().start();
    let value = "0123456789".repeat(1000);
    agent.put_ok("/v1/kv/big", &value);
    let gzip = [("Accept-Encoding", "gzip")];
    for target in ["/v1/kv/big", "/v1/kv/big?raw"] {
        let plain = agent.get(target);
        let compressed = agent.send_with("GET", target, &gzip, "");
        assert_eq!(compressed.header("content-encoding"), Some("gzip"), "{target}");
        assert!(compressed.body.len() < plain.body.len() / 2);
        let mut body = Vec::new();
        GzDecoder::new(compressed.body.as_slice()).read_to_end(&mut body).expect("gzip");
        assert_eq!(body, plain.body, "{target}");
    }
    let small = agent.send_with("GET", "/v1/status/leader", &gzip, "");
    assert_eq!(small.header("content-encoding"), None);
}

#[test]
fn a_blocking_read_waits_for_its_key_and_for_no_other() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/watched", "1");
    let index = agent.get("/v1/kv/watched").index();
    let address = agent.http_address();
    let waiter = std::thread::spawn(move || {
        request(&address, "GET", &format!("/v1/kv/watched?raw&wait=1m&index={index}"), &[], b"").expect("a response")
    });
    agent.put_ok("/v1/kv/other", "x");
    assert!(!waiter.is_finished());
    agent.put_ok("/v1/kv/watched", "2");
    let response = waiter.join().expect("the waiter ends");
    assert_eq!(response.text(), "2");
    assert!(response.index() > index);
    let start = Instant::now();
    let unchanged = agent.get(&format!("/v1/kv/watched?wait=50ms&index={}", response.index()));
    assert_eq!((unchanged.status, unchanged.index()), (200, response.index()));
    assert!(start.elapsed() >= Duration::from_millis(50), "a wait may not end early when nothing changed");
}

#[test]
fn a_service_is_watched_by_its_hash() {
    let agent = dev().start();
    let register = |port: u16| {
        agent.put_ok("/v1/agent/service/register", format!(r#"{{"Name":"web","Port":{port}}}"#));
    };
    register(80);
    let first = agent.get("/v1/agent/service/web");
    let hash = first.header("x-consul-contenthash").expect("a hash").to_owned();
    assert_eq!(first.json()["ContentHash"], hash.as_str());
    let address = agent.http_address();
    let target = format!("/v1/agent/service/web?wait=1m&hash={hash}");
    let waiter = std::thread::spawn(move || request(&address, "GET", &target, &[], b"").expect("a response"));
    register(81);
    let second = waiter.join().expect("the waiter ends");
    assert_eq!(second.json()["Port"], 81);
    assert_ne!(second.header("x-consul-contenthash"), Some(hash.as_str()));
    assert_eq!(agent.get("/v1/agent/service/nope?hash=x").text(), "unknown service ID: nope");
}

#[test]
fn the_http_configuration_is_applied() {
    let agent = dev()
        .arg("-hcl=http_config { response_headers { \"Access-Control-Allow-Origin\" = \"*\" \"Vary\" = \"no\" } block_endpoints = [\"/v1/agent/self\"] allow_write_http_from = [\"10.0.0.0/8\"] }")
        .start();
    let leader = agent.get("/v1/status/leader");
    assert_eq!(leader.header("access-control-allow-origin"), Some("*"));
    assert_eq!(leader.header("vary"), Some("Accept-Encoding"), "the API's own headers win");
    assert_eq!(agent.get("/nope").header("access-control-allow-origin"), Some("*"));
    let blocked = agent.get("/v1/agent/self");
    assert_eq!((blocked.status, blocked.text().as_str()), (403, "Endpoint is blocked by agent configuration"));
    let write = agent.put("/v1/kv/a", "x");
    assert_eq!((write.status, write.text().as_str()), (403, "Access is restricted"));
    assert_eq!(agent.get("/v1/kv/a").status, 404);
}

#[test]
fn csrf_protection_rejects_cross_site_requests_unless_allowed() {
    let allowed_origins_flag =
        "-hcl=http_config { response_headers { \"Access-Control-Allow-Origin\" = \"https://wiki.example\" } }";
    let agent = dev().arg(allowed_origins_flag).start();
    /// Method, target, headers, status.
    type Case = (&'static str, &'static str, &'static [(&'static str, &'static str)], u16);
    let cases: &[Case] = &[
        ("POST", "/v1/discovery-chain/web", &[], 200),
        ("POST", "/v1/discovery-chain/web", &[("Origin", "https://evil.example"), ("Content-Type", "text/plain")], 403),
        ("POST", "/v1/discovery-chain/web", &[("Sec-Fetch-Site", "cross-site")], 403),
        ("POST", "/v1/discovery-chain/web", &[("Sec-Fetch-Site", "same-origin")], 200),
        ("POST", "/v1/discovery-chain/web", &[("Origin", "https://wiki.example")], 200),
        (
            "POST",
            "/v1/discovery-chain/web",
            &[("Origin", "https://ui.example"), ("Content-Type", "application/json")],
            200,
        ),
        ("GET", "/v1/agent/connect/ca/leaf/web", &[("Sec-Fetch-Site", "cross-site")], 403),
        ("GET", "/v1/catalog/nodes", &[("Sec-Fetch-Site", "cross-site")], 200),
        // Browsers send a CORS preflight for this method, which fails.
        ("PUT", "/v1/kv/a", &[("Origin", "https://evil.example")], 200),
    ];
    for (method, target, headers, status) in cases {
        let response = agent.send_with(method, target, headers, "{}");
        assert_eq!(response.status, *status, "{method} {target} {headers:?}: {}", response.text());
    }
}

#[test]
fn csrf_form_post_is_rejected_in_a_real_browser() {
    let agent = dev().start();
    let Some(browser) = browser::Browser::start(&agent.address) else { return };
    // With `text/plain` encoding, the field's name and value form the JSON of an intention.
    let (name, value) = (r#"{"SourceName":"*","DestinationName":"*","Action":"deny","Description":""#, r#""}"#);
    let form = format!(
        "<form method=post enctype=text/plain action=http://{}:8500/v1/connect/intentions><input name='{name}' value='{value}'></form>",
        browser::HOST
    );
    browser.command("Page.navigate", serde_json::json!({ "url": format!("data:text/html,{form}") }));
    browser.run("document.forms[0].submit()", serde_json::json!([]));
    browser.wait_for_text(&["Rejected a cross-site request from another website (null)."]);
    assert_eq!(agent.get("/v1/connect/intentions").json(), serde_json::json!([]));
}

#[test]
fn bodies_have_limits() {
    let agent = dev().arg("-hcl=limits { kv_max_value_size = 1000 txn_max_req_len = 1000 }").start();
    assert_eq!(agent.put("/v1/kv/a", vec![b'x'; 1000]).status, 200);
    let large = agent.put("/v1/kv/a", vec![b'x'; 1001]);
    assert_eq!(large.status, 413);
    assert_eq!(
        large.text(),
        "Request body(1001 bytes) too large, max size: 1000 bytes. \
         See https://developer.hashicorp.com/docs/agent/config/config-files#kv_max_value_size."
    );
    let ops = format!("[{}]", vec!["{}"; 129].join(","));
    let many = agent.put("/v1/txn", &ops);
    assert_eq!((many.status, many.text().as_str()), (413, "Transaction contains too many operations (129 > 128)"));
    let long = agent.put("/v1/txn", format!("[{}]", " ".repeat(1000)));
    assert_eq!(long.status, 413);
    assert!(long.text().starts_with("Request body(1002 bytes) too large, max size: 1000 bytes."));
}

/// `nc -N` and some old libraries half-close the connection after sending.
#[test]
fn half_closed_connection_still_receives_the_response() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/large", vec![b'x'; 500_000]);
    let requests = [
        ("PUT /v1/kv/half HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na", "\r\n\r\ntrue"),
        ("GET /v1/kv/half?raw HTTP/1.1\r\nHost: x\r\n\r\n", "\r\n\r\na"),
        ("GET /v1/kv/large?raw HTTP/1.1\r\nHost: x\r\n\r\n", "xxxx"),
    ];
    for (request, end) in requests.into_iter().cycle().take(30) {
        let mut stream = TcpStream::connect(agent.http_address()).expect("a connection");
        stream.write_all(request.as_bytes()).expect("sent");
        stream.shutdown(Shutdown::Write).expect("half closed");
        let (started, mut response) = (Instant::now(), String::new());
        stream.read_to_string(&mut response).expect("a response");
        assert!(response.trim_end().ends_with(end), "{request}: {} bytes", response.len());
        assert!(started.elapsed() < Duration::from_secs(9), "the connection closes after the response");
    }
}

#[test]
fn a_client_has_a_limited_number_of_connections() {
    let agent = dev().arg("-hcl=limits { http_max_conns_per_client = 3 }").start();
    let address = agent.http_address();
    let open = || {
        let mut stream = TcpStream::connect(&address).expect("a connection");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
        stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
        let response = read_response(&mut BufReader::new(stream.try_clone().expect("a handle")), false);
        (stream, response.map(|response| response.status).unwrap_or(0))
    };
    // Connections of the harness may still be closing: wait until three are free.
    let retained = wait_for("three free connection slots", || {
        let connections: Vec<_> = (0..3).map(|_| open()).collect();
        connections.iter().all(|(_, status)| *status == 200).then_some(connections)
    });
    assert_eq!(open().1, 429, "the fourth connection is rejected");
    drop(retained);
    wait_until("a slot to be free again", || open().1 == 200);
}

#[test]
fn unix_sockets_serve_the_same_api() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("http.sock");
    let hcl = format!("-hcl=addresses {{ http = \"unix://{}\" }} unix_sockets {{ mode = \"0600\" }}", path.display());
    let mut agent = dev().arg(hcl).no_wait().start();
    let response = wait_for("the socket to respond", || {
        assert!(agent.child.try_wait().expect("a process").is_none(), "the agent ended:\n{}", agent.log());
        let mut stream = UnixStream::connect(&path).ok()?;
        stream
            .write_all(b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx")
            .ok()?;
        let response = read_response(&mut BufReader::new(stream), false).ok()?;
        (response.status == 200).then_some(response)
    });
    assert_eq!(response.text(), "true");
    use std::os::unix::fs::PermissionsExt;
    let mode = std::fs::metadata(&path).expect("the socket").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn cleartext_http2_is_understood() {
    let agent = dev().start();
    agent.put_ok("/v1/kv/a", "over two");
    // reqwest needs a crypto provider even without TLS. One may already be installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let text = runtime.block_on(async {
        let client = reqwest::Client::builder().http2_prior_knowledge().build().expect("a client");
        let response =
            client.get(format!("http://{}/v1/kv/a?raw", agent.http_address())).send().await.expect("a response");
        assert_eq!(response.version(), reqwest::Version::HTTP_2);
        response.text().await.expect("a body")
    });
    assert_eq!(text, "over two");
}

#[test]
fn snapshot_round_trips_over_http() {
    let agent = server().start();
    agent.put_ok("/v1/kv/kept", "1");
    let saved = agent.get("/v1/snapshot");
    assert_eq!((saved.status, saved.header("content-type")), (200, Some("application/x-gzip")));
    assert!(saved.index() > 0);
    agent.put_ok("/v1/kv/kept", "2");
    agent.put_ok("/v1/kv/lost", "3");
    let restored = agent.put_ok("/v1/snapshot", &saved.body);
    assert_eq!(restored.body.len(), 0);
    assert_eq!(agent.get("/v1/kv/kept?raw").text(), "1");
    assert_eq!(agent.get("/v1/kv/lost").status, 404);
    let bad = agent.put("/v1/snapshot", "not an archive");
    assert_eq!(bad.status, 500);
    assert_eq!(agent.put("/v1/snapshot?stale", &saved.body).text(), "stale not allowed for restore");
    assert_eq!(agent.get("/v1/kv/kept?raw").text(), "1", "a bad archive changes nothing");
}

#[test]
fn chunked_upload_is_reassembled() {
    let agent = dev().start();
    let mut stream = TcpStream::connect(agent.http_address()).expect("a connection");
    let head = "PUT /v1/kv/chunks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n";
    stream.write_all(head.as_bytes()).expect("sent");
    for piece in ["3\r\none\r\n", "4\r\n two\r\n", "6\r\n three\r\n", "0\r\n\r\n"] {
        stream.write_all(piece.as_bytes()).expect("sent");
    }
    let response = read_response(&mut BufReader::new(stream), false).expect("a response");
    assert_eq!((response.status, response.text().trim()), (200, "true"));
    assert_eq!(agent.get("/v1/kv/chunks?raw").text(), "one two three");
}

#[test]
fn monitor_endpoint_streams_the_log() {
    let agent = dev().start();
    assert_eq!(agent.get("/v1/agent/monitor?loglevel=foo").text(), "Unknown log level: foo");
    let mut stream = TcpStream::connect(agent.http_address()).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    stream.write_all(b"GET /v1/agent/monitor?loglevel=debug HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
    let mut received = String::new();
    let mut buffer = [0; 4096];
    while !received.contains("\r\n\r\n") {
        let read = stream.read(&mut buffer).expect("headers are sent immediately");
        received.push_str(&String::from_utf8_lossy(&buffer[..read]));
    }
    agent.put_ok("/v1/kv/logged", "x");
    while !received.contains("/v1/kv/logged") {
        let read = stream.read(&mut buffer).expect("lines come as they are logged");
        assert!(read > 0, "the stream ended: {received}");
        received.push_str(&String::from_utf8_lossy(&buffer[..read]));
    }
}
