//! AWS Lambda functions as upstreams of Envoy. A mock server takes AWS's host name inside a network
//! namespace.

use crate::support::mesh::*;
use crate::support::mock_server::{MockRequest, serve_tls};
use crate::support::network::{in_own_network, replace_file};
use crate::support::tls::{TestCa, Validity};
use crate::support::*;
use ring::hmac;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fs;
use std::process::Command;
use std::sync::mpsc;

const HOST: &str = "lambda.us-east-1.amazonaws.com";
const ID: &str = "AKIDEXAMPLE";
const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";

#[test]
fn requests_become_signed_lambda_invocations() {
    if require_envoy() {
        in_own_network("lambda::requests_become_signed_lambda_invocations", 0, |_| assert_lambda_invocations());
    }
}

fn arn(name: &str) -> String {
    format!("arn:aws:lambda:us-east-1:111111111111:function:{name}")
}

/// Mocks Lambda: `echo` returns its payload, and other functions return their name in Envoy's JSON
/// response format.
fn lambda_response(req: &MockRequest) -> (u16, String) {
    if req.line.contains("function:echo/") {
        return (200, req.body.clone());
    }
    let name = req.line.split("function:").nth(1).and_then(|rest| rest.split('/').next()).unwrap_or_default();
    (200, json!({ "statusCode": 201, "headers": { "x-from": name }, "body": format!("I am {name}") }).to_string())
}

/// Computes the expected `Authorization` header (AWS Signature Version 4).
fn signature(req: &MockRequest) -> String {
    let authorization = req.header("authorization");
    let signed =
        authorization.split("SignedHeaders=").nth(1).and_then(|rest| rest.split(',').next()).unwrap_or_default();
    let headers: String = signed.split(';').map(|name| format!("{name}:{}\n", req.header(name))).collect();
    let path = req.line.split(' ').nth(1).unwrap_or_default().replace(':', "%3A");
    let hash = |text: &str| format!("{:x}", Sha256::digest(text));
    let canonical = format!("POST\n{path}\n\n{headers}\n{signed}\n{}", hash(&req.body));
    let time = req.header("x-amz-date");
    let scope = format!("{}/us-east-1/lambda/aws4_request", &time[..8]);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&canonical));
    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let first = sign(format!("AWS4{SECRET}").as_bytes(), &time[..8]);
    let key = ["us-east-1", "lambda", "aws4_request"].iter().fold(first, |key, part| sign(key.as_ref(), part));
    let signature: String = sign(key.as_ref(), &text).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("AWS4-HMAC-SHA256 Credential={ID}/{scope}, SignedHeaders={signed}, Signature={signature}")
}

fn assert_lambda_invocations() {
    let (ca, untrusted_ca) = (TestCa::new("public"), TestCa::new("untrusted"));
    let hosts = ca.dir().join("hosts");
    fs::write(&hosts, format!("127.0.0.1 localhost {HOST}\n")).expect("a file");
    replace_file("/etc/hosts", &hosts);
    let files = ca.issue("elsewhere", &["elsewhere.example"], Validity::Valid);
    let (sender, calls) = mpsc::channel();
    let failures = serve_tls("127.0.0.1:443", &files, move |req| {
        let reply = lambda_response(req);
        let _ = sender.send((signature(req), req.clone()));
        reply
    });

    let agent = dev().env("SSL_CERT_FILE", &ca.file()).start();
    let write = |entry: Value| agent.put_ok("/v1/config", entry.to_string());
    write(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    for (name, takes_bodies) in [("greet", false), ("echo", true), ("near", false)] {
        let arguments = json!({ "ARN": arn(name), "PayloadPassthrough": takes_bodies });
        let extension = json!({ "Name": "builtin/aws/lambda", "Arguments": arguments });
        write(json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http", "EnvoyExtensions": [extension] }));
        agent.put_ok("/v1/agent/service/register", json!({ "Name": name, "Port": 1 }).to_string());
    }
    write(
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": [{ "Name": "greet" }, { "Name": "echo" }] }),
    );
    let route = |path: &str, service: &str| json!({ "Match": { "HTTP": { "PathPrefix": path } }, "Destination": { "Service": service, "PrefixRewrite": "/" } });
    write(
        json!({ "Kind": "service-router", "Name": "greet", "Routes": [route("/echo/", "echo"), route("/near/", "near")] }),
    );
    service(&agent, "web", 1).upstream(&agent, "greet", 5432).register(&agent);
    let gateway_address = format!("{}:8443", agent.address);
    let gateway = ["-gateway=terminating", "-register", "-service", "exit", "-address", &gateway_address];
    let set_aws_credentials = |command: &mut Command| {
        command.env("AWS_ACCESS_KEY_ID", ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
    };
    let _proxies =
        [&gateway[..], &["-sidecar-for", "web"]].map(|args| connect_envoy_as(&agent, args, set_aws_credentials));

    let address = format!("{}:5432", agent.address);
    let send_request = |path: &str, body: &str| {
        request(&address, "PUT", path, &[("Content-Type", "text/plain"), ("X-Mine", "1")], body.as_bytes()).ok()
    };
    // Nothing is sent to a server with the wrong name or an untrusted CA.
    for other in [None, Some(untrusted_ca.issue("untrusted", &[HOST], Validity::Valid))] {
        other.iter().for_each(|other| files.replace_by(other));
        for path in ["/", "/near/"] {
            while failures.try_recv().is_ok() {}
            wait_until("the certificate to be rejected", || {
                let status = send_request(path, "hi").map(|response| response.status);
                status == Some(503) && failures.try_iter().any(|error| error.starts_with("received fatal alert"))
            });
        }
    }
    assert!(calls.try_recv().is_err());
    files.replace_by(&ca.issue("aws", &[HOST], Validity::Valid));

    for (path, name) in [("/a?b=c", "greet"), ("/near/a?b=c", "near"), ("/echo/a?b=c", "echo")] {
        let response = wait_for(name, || send_request(path, "hi").filter(|response| response.status < 300));
        let (expected, req) = calls.recv_timeout(WAIT_TIMEOUT).expect("a call");
        assert_eq!(req.line, format!("POST /2015-03-31/functions/{}/invocations HTTP/1.1", arn(name)));
        assert_eq!((req.header("host"), req.header("authorization")), (HOST.to_owned(), expected), "{path}");
        assert_eq!(req.header("x-amz-invocation-type"), "RequestResponse");
        if name == "echo" {
            assert_eq!((response.status, response.text(), req.body), (200, "hi".to_owned(), "hi".to_owned()));
            continue;
        }
        let payload: Value = serde_json::from_str(&req.body).expect("JSON");
        assert_eq!(
            (&payload["method"], &payload["raw_path"], &payload["body"]),
            (&json!("PUT"), &json!("/a?b=c"), &json!("hi"))
        );
        assert_eq!(
            (&payload["headers"]["x-mine"], &payload["query_string_parameters"]["b"]),
            (&json!("1"), &json!("c"))
        );
        assert_eq!((response.status, response.text()), (201, format!("I am {name}")));
        assert_eq!(response.header("x-from"), Some(name));
    }
}
