//! Tests for HTTP/2 and gRPC: multiplexing, trailers and gRPC status codes.

use super::http::pair;
use super::*;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};

type Sender = SendRequest<Full<Bytes>>;

async fn connected(proxy: &TestProxy) -> Sender {
    let stream = TcpStream::connect(proxy.address("db").await).await.expect("a connection");
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

fn request(path: &str) -> Request<Full<Bytes>> {
    let builder = Request::post(format!("http://db{path}")).header("content-type", "application/grpc");
    builder.header("te", "trailers").body(Full::from("frame")).expect("a request")
}

#[tokio::test]
async fn grpc_requests_are_multiplexed_and_denied_with_a_grpc_status() {
    let (web, db) = pair(Protocol::Grpc, allow_only(&["web"])).await;
    let sender = connected(&web).await;
    let requests = (0..50).map(|_| {
        let mut sender = sender.clone();
        async move {
            let response = sender.send_request(request("/pkg.Service/Method")).await.expect("a response");
            response.into_body().collect().await.expect("a body").to_bytes()
        }
    });
    for body in timeout(TEST_TIMEOUT, futures::future::join_all(requests)).await.expect("in time") {
        let text = String::from_utf8_lossy(&body).into_owned();
        assert!(text.contains("te: trailers") && text.ends_with("frame"), "{text}");
    }
    let deny = rule(Some("web"), Verdict::Requests(Vec::new()));
    let others = Permission {
        action: Action::Allow,
        matches: RequestMatch { methods: vec!["GET".into()], ..Default::default() },
    };
    let rules = vec![Rule { verdict: Verdict::Requests(vec![others]), ..deny }];
    db.change_listener(|listener| listener.accept = Accept::Mesh(Arc::new(Rules { rules, default: Action::Deny })));
    let denied = async {
        loop {
            let response = sender.clone().send_request(request("/pkg.Service/Method")).await.expect("a response");
            if response.headers().contains_key("grpc-status") {
                return response;
            }
        }
    };
    let response = timeout(TEST_TIMEOUT, denied).await.expect("in time");
    assert_eq!(
        (response.status(), &response.headers()["grpc-status"]),
        (StatusCode::OK, &"7".parse().expect("a value"))
    );
    assert_eq!(response.headers()["grpc-message"], "Denied by intention: web => db");
}

#[tokio::test]
async fn rule_change_cancels_only_denied_streams() {
    let (web, db) = pair(Protocol::Http2, allow_only(&["web"])).await;
    let mut sender = connected(&web).await;
    let mut begin = async |path| {
        let mut body = sender.send_request(request(path)).await.expect("a response").into_body();
        assert_eq!(body.frame().await.expect("a frame").expect("no error").into_data().expect("data"), "begun");
        body
    };
    let (mut allowed, mut ended) = (begin("/forever?a").await, begin("/forever").await);
    let query = FieldMatch { name: "a".into(), value: ValueMatch::Present, ignore_case: false, invert: false };
    let matches = RequestMatch { query: vec![query], ..RequestMatch::default() };
    let verdict = Verdict::Requests(vec![Permission { action: Action::Allow, matches }]);
    let rules = Rules { rules: vec![rule(Some("web"), verdict)], default: Action::Deny };
    db.change_listener(|listener| listener.accept = Accept::Mesh(Arc::new(rules)));
    assert!(timeout(TEST_TIMEOUT, ended.frame()).await.expect("in time").expect("a frame").is_err());
    assert!(timeout(Duration::from_millis(100), allowed.frame()).await.is_err(), "the allowed stream stays open");
}
