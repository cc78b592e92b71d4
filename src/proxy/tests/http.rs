//! Tests for HTTP authorization, routing and rewriting.

use super::*;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::atomic::AtomicUsize;

type Body = http_body_util::combinators::BoxBody<Bytes, std::convert::Infallible>;

/// Starts an application that echoes each request. `/status/503` responds with that status, and
/// `/once/503` does so only the first time. `/forever` starts a response and never ends it.
/// `/never` does not respond.
pub async fn application(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let request_count = Arc::new(AtomicUsize::new(0));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let request_count = request_count.clone();
            let service = service_fn(move |request| {
                let before = request_count.fetch_add(1, Relaxed);
                async move { Ok::<_, std::convert::Infallible>(reply(name, request, before).await) }
            });
            tokio::spawn(async move {
                let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                let _ = server.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
            });
        }
    });
    address
}

async fn reply(name: &str, mut request: Request<Incoming>, before: usize) -> Response<Body> {
    let status = |text: &str| StatusCode::from_bytes(text.as_bytes()).expect("a status");
    let path = request.uri().path().to_owned();
    let mut response = Response::new(Body::default());
    response.headers_mut().insert("x-from", name.parse().expect("a value"));
    match path.split('/').collect::<Vec<_>>()[1..] {
        ["status", text] => *response.status_mut() = status(text),
        ["once", text] if before == 0 => *response.status_mut() = status(text),
        ["never"] => std::future::pending().await,
        ["forever"] => {
            let first = futures::stream::once(async { Ok(Frame::data(Bytes::from("begun"))) });
            let rest = futures::stream::pending();
            *response.body_mut() = http_body_util::StreamBody::new(futures::StreamExt::chain(first, rest)).boxed();
            return response;
        }
        ["socket", protocol] => {
            let upgrade = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let stream = TokioIo::new(upgrade.await.expect("an upgrade"));
                let (mut read, mut write) = tokio::io::split(stream);
                tokio::io::copy(&mut read, &mut write).await
            });
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            response.headers_mut().insert("upgrade", protocol.parse().expect("a value"));
            response.headers_mut().insert("connection", "upgrade".parse().expect("a value"));
            return response;
        }
        _ => {}
    }
    let mut text = format!("{name}: {} {}\n", request.method(), request.uri());
    for (key, value) in request.headers() {
        text += &format!("{key}: {}\n", value.to_str().expect("text"));
    }
    let body = request.into_body().collect().await.expect("a body").to_bytes();
    text += &String::from_utf8_lossy(&body);
    *response.body_mut() = Full::from(text).boxed();
    response
}

/// Sends a raw request and reads the whole response.
pub async fn send_request(address: SocketAddr, head: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("a connection");
    let length = body.len();
    let text = format!("{head}\r\nhost: db\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    let _ = stream.write_all(text.as_bytes()).await;
    let mut response = Vec::new();
    let _ = timeout(TEST_TIMEOUT, stream.read_to_end(&mut response)).await.expect("in time");
    String::from_utf8(response).expect("text")
}

/// Starts a client proxy and a server proxy with an application behind it.
pub async fn pair(protocol: Protocol, accept: Accept) -> (TestProxy, TestProxy) {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), protocol, accept, application("db").await);
    let web = client(ca.identity("web"), protocol, vec![target("db", &[db.address("public").await])]);
    (web, db)
}

fn prefix(path: &str) -> RequestMatch {
    RequestMatch { path: PathMatch::Prefix(path.into()), ..RequestMatch::default() }
}

/// Allows `web` to request every path except those with this prefix.
fn allow_except(path: &str) -> Accept {
    let permission = |action, path| Permission { action, matches: prefix(path) };
    let permissions = vec![permission(Action::Deny, path), permission(Action::Allow, "/")];
    let rules = vec![rule(Some("web"), Verdict::Requests(permissions))];
    Accept::Mesh(Arc::new(Rules { rules, default: Action::Deny }))
}

#[tokio::test]
async fn denied_request_names_the_intention() {
    let (web, _db) = pair(Protocol::Http, allow_except("/admin")).await;
    let address = web.address("db").await;
    assert!(send_request(address, "GET /users HTTP/1.1", "").await.contains("db: GET /users\n"));
    for path in ["/admin", "/users/../admin/x", "/%61dmin", "//admin", "/users/..;/admin", "/%2Fadmin"] {
        let response = send_request(address, &format!("GET {path} HTTP/1.1"), "").await;
        assert!(
            response.starts_with("HTTP/1.1 403") && response.ends_with("Denied by intention: web => db\n"),
            "{response}"
        );
    }
    let labels = [("proxy", "test"), ("listener", "public"), ("rule", "web => db")];
    assert!(tribune_telemetry::metrics::has_counter("proxy.denied", &labels));
}

#[tokio::test]
async fn xfcc_identifies_the_caller_and_cannot_be_forged() {
    let (web, db) = pair(Protocol::Http, allow_only(&["web"])).await;
    let forged = "x-forwarded-client-cert: URI=spiffe://x/admin\r\nX_Forwarded_Client_Cert: URI=spiffe://x/admin";
    let head = &format!("POST /a?b=c HTTP/1.1\r\n{forged}\r\nx-own: 1");
    let response = send_request(web.address("db").await, head, "some text").await;
    let xfcc = response.lines().find(|line| line.starts_with("x-forwarded-client-cert")).expect("an XFCC header");
    assert!(xfcc.contains(&format!("By={};Hash=", uri(DOMAIN, "db"))), "{xfcc}");
    assert!(xfcc.ends_with(&format!(";URI={}", uri(DOMAIN, "web"))) && !xfcc.contains("admin"), "{xfcc}");
    assert!(!response.contains("x_forwarded"), "{response}");
    assert!(
        response.contains("db: POST /a?b=c\n") && response.contains("x-own: 1\n") && response.ends_with("some text")
    );

    let hides = serde_json::json!({ "Kind": "mesh", "HTTP": { "SanitizeXForwardedClientCert": true } });
    db.change(|state| state.mesh = Some(mesh(hides)));
    db.wait_applied().await;
    let response = send_request(web.address("db").await, head, "some text").await;
    assert!(response.contains("x-own: 1\n") && !response.contains("x-forwarded-client-cert"), "{response}");
}

#[tokio::test]
async fn split_distributes_requests_by_weight() {
    let ca = TestCa::new(DOMAIN);
    let start = async |name| {
        let proxy = server(ca.identity("db"), Protocol::Http, allow_only(&["web"]), application(name).await);
        (proxy.address("public").await, proxy)
    };
    let ((old, _old), (new, _new)) = (start("old").await, start("new").await);
    let web = client(ca.identity("web"), Protocol::Http, vec![target("db", &[old])]);
    web.change(|state| {
        state.clusters.insert("new".into(), cluster(Protocol::Http, vec![target("db", &[new])]));
        let split = |cluster: &str, weight| Split { cluster: cluster.into(), weight, ..Split::default() };
        Arc::make_mut(&mut state.listeners[0]).routes[0].splits = vec![split("db", 9000), split("new", 1000)];
    });
    web.wait_applied().await;
    let address = web.address("db").await;
    let mut count = 0;
    for _ in 0..300 {
        count += usize::from(send_request(address, "GET / HTTP/1.1", "").await.contains("x-from: new"));
    }
    assert!((28..=32).contains(&count), "{count} of 300");
}

#[tokio::test]
async fn routes_rewrite_paths_and_change_headers() {
    let (web, _db) = pair(Protocol::Http, allow_only(&["web"])).await;
    let pairs = |name: &str| vec![(name.to_owned(), "1".to_owned())];
    web.change_listener(|listener| {
        let mut route = routes_to("db").remove(0);
        (route.matches, route.rewrite) = (prefix("/old"), Some("/new".into()));
        route.headers.request =
            HeaderChanges { set: pairs("x-set"), remove: vec!["x-gone".into()], ..Default::default() };
        route.headers.response =
            HeaderChanges { add: pairs("x-added"), remove: vec!["x-from".into()], ..Default::default() };
        listener.routes = vec![route];
    });
    web.wait_applied().await;
    let address = web.address("db").await;
    let response = send_request(address, "GET /old/a?b=c HTTP/1.1\r\nx-gone: 1", "").await;
    assert!(
        response.contains("db: GET /new/a?b=c\n") && response.contains("x-set: 1\n") && !response.contains("x-gone")
    );
    assert!(response.contains("x-added: 1\r\n") && !response.contains("x-from"), "{response}");
    assert!(send_request(address, "GET /other HTTP/1.1", "").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn retry_replays_the_request_body() {
    let (web, _db) = pair(Protocol::Http, allow_only(&["web"])).await;
    let address = web.address("db").await;
    let head = "POST /once/503 HTTP/1.1";
    let retry = Retry { attempts: 2, statuses: vec![503], ..Retry::default() };
    web.change_listener(|listener| listener.routes[0].retry = retry);
    web.wait_applied().await;
    let response = send_request(address, head, "a body").await;
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("a body"), "{response}");
    assert!(
        send_request(address, "GET /status/503 HTTP/1.1", "").await.starts_with("HTTP/1.1 503"),
        "the last response is returned"
    );
}

#[tokio::test]
async fn slow_response_times_out() {
    let (web, _db) = pair(Protocol::Http, allow_only(&["web"])).await;
    web.change_listener(|listener| listener.routes[0].timeout = Some(Duration::from_millis(50)));
    web.wait_applied().await;
    let address = web.address("db").await;
    assert!(send_request(address, "GET /never HTTP/1.1", "").await.starts_with("HTTP/1.1 504"));
    assert!(!send_request(address, "GET /forever HTTP/1.1", "").await.ends_with("0\r\n\r\n"), "the body is truncated");
}

#[tokio::test]
async fn connection_without_a_request_times_out() {
    let (web, _db) = pair(Protocol::Http, allow_only(&["web"])).await;
    web.change_listener(|listener| listener.handshake_timeout = Duration::from_millis(20));
    web.wait_applied().await;
    let address = web.address("db").await;
    for first in ["", "GET", "PRI * HTTP/2.0\r\n"] {
        let mut stream = TcpStream::connect(address).await.expect("a connection");
        stream.write_all(first.as_bytes()).await.expect("written");
        assert_eq!(timeout(TEST_TIMEOUT, stream.read(&mut [0; 1])).await.expect("in time").unwrap_or(0), 0, "{first}");
    }
}

#[tokio::test]
async fn duplicate_host_is_rejected() {
    let (web, _db) = pair(Protocol::Http, allow_only(&["web"])).await;
    let response = send_request(web.address("db").await, "GET / HTTP/1.1\r\nhost: other", "").await;
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("more than one Host"), "{response}");
}

#[tokio::test]
async fn oversized_head_is_rejected() {
    let (web, _db) = pair(Protocol::Http, allow_only(&["web"])).await;
    let head = format!("GET / HTTP/1.1\r\nx-long: {}", "a".repeat(100 << 10));
    let response = send_request(web.address("db").await, &head, "").await;
    assert!(response.is_empty() || response.starts_with("HTTP/1.1 431"), "{response}");
    assert!(tribune_telemetry::metrics::has_counter("limits.exceeded", &[("limit", "proxy.header_bytes")]));
}

#[tokio::test]
async fn websocket_tunnel_closes_when_a_rule_denies_it() {
    let (web, db) = pair(Protocol::Http, allow_only(&["web"])).await;
    let mut stream = TcpStream::connect(web.address("db").await).await.expect("a connection");
    let head = "GET /socket/websocket HTTP/1.1\r\nhost: db\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("written");
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("in time").expect("a response"));
    }
    assert!(response.starts_with(b"HTTP/1.1 101"));
    assert!(echoes(&mut stream, "hello").await);
    db.change_listener(|listener| listener.accept = allow_except("/socket"));
    assert_eq!(timeout(TEST_TIMEOUT, stream.read(&mut [0; 1])).await.expect("in time").unwrap_or(0), 0);
}

#[tokio::test]
async fn only_a_websocket_handshake_opens_a_tunnel() {
    let (web, _db) = pair(Protocol::Http, allow_except("/admin")).await;
    let address = web.address("db").await;
    for (line, upgrade, status) in [
        ("GET /socket/h2c", "h2c", 502),
        ("GET /socket/h2c", "websocket", 502),
        ("GET /socket/websocket", "h2c", 502),
        ("GET /socket/other", "other", 403),
        ("GET /socket/h2c", "websocket, h2c", 403),
        ("POST /socket/websocket", "websocket", 400),
        ("CONNECT db:80", "websocket", 403),
        ("GET /plain", "websocket", 200),
    ] {
        let response =
            send_request(address, &format!("{line} HTTP/1.1\r\nconnection: upgrade\r\nupgrade: {upgrade}"), "").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{line} {upgrade}: {response}");
    }
    let response = send_request(address, "GET /plain HTTP/1.1\r\nconnection: upgrade\r\nupgrade: h2c", "").await;
    assert!(response.contains("db: GET /plain\n") && !response.contains("h2c"), "{response}");
}

#[tokio::test]
async fn mesh_entry_normalization_applies_before_authorization() {
    let (web, db) = pair(Protocol::Http, allow_except("/admin")).await;
    let address = web.address("db").await;
    let incoming = |settings: serde_json::Value| {
        let entry = serde_json::json!({ "Kind": "mesh", "HTTP": { "Incoming": { "RequestNormalization": settings } } });
        let entry = mesh(entry);
        for proxy in [&db, &web] {
            proxy.change(|state| state.mesh = Some(entry.clone()));
        }
    };
    incoming(serde_json::json!({ "PathWithEscapedSlashesAction": "UNESCAPE_AND_FORWARD", "MergeSlashes": true }));
    db.wait_applied().await;
    let forwarded = send_request(address, "GET /a//b%2Fc?x=// HTTP/1.1", "").await;
    assert!(forwarded.contains("db: GET /a/b/c?x=//\n"), "{forwarded}");
    assert!(send_request(address, "GET /x%2F..%2Fadmin HTTP/1.1", "").await.starts_with("HTTP/1.1 403"));

    incoming(serde_json::json!({ "PathWithEscapedSlashesAction": "UNESCAPE_AND_REDIRECT" }));
    db.wait_applied().await;
    let redirected = send_request(address, "GET /a%2Fb?x=1 HTTP/1.1", "").await;
    assert!(redirected.starts_with("HTTP/1.1 307") && redirected.contains("location: /a/b?x=1\r\n"), "{redirected}");
    for path in ["/%2Fevil.example", "/%5Cevil.example"] {
        let stays = send_request(address, &format!("GET {path} HTTP/1.1"), "").await;
        assert!(stays.starts_with("HTTP/1.1 307") && stays.contains("location: /./"), "{stays}");
    }

    // The application and the rules both see the path as it was sent.
    incoming(serde_json::json!({ "InsecureDisablePathNormalization": true }));
    db.wait_applied().await;
    web.wait_applied().await;
    for path in ["//admin", "/a/../b"] {
        let literal = send_request(address, &format!("GET {path} HTTP/1.1"), "").await;
        assert!(literal.contains(&format!("db: GET {path}\n")), "{literal}");
    }
    assert!(send_request(address, "GET /admin HTTP/1.1", "").await.starts_with("HTTP/1.1 403"));
}
