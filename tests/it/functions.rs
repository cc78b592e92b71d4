//! AWS Lambda functions as upstreams of Envoy. A mock server takes AWS's host name inside a network
//! namespace.

use crate::support::mesh::*;
use crate::support::network::{in_own_network, replace_file};
use crate::support::small_server::{Asked, serve_secretly};
use crate::support::tls::{Authority, Life};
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
fn requests_become_signed_calls_of_functions() {
    if has_envoy() {
        in_own_network("lambda::requests_become_signed_lambda_invocations", 0, |_| call());
    }
}

fn arn(name: &str) -> String {
    format!("arn:aws:lambda:us-east-1:111111111111:function:{name}")
}

/// Mocks Lambda: `echo` returns its payload, and other functions return their name in Envoy's JSON
/// response format.
fn answer(asked: &Asked) -> (u16, String) {
    if asked.line.contains("function:echo/") {
        return (200, asked.body.clone());
    }
    let name = asked.line.split("function:").nth(1).and_then(|rest| rest.split('/').next()).unwrap_or_default();
    (200, json!({ "statusCode": 201, "headers": { "x-from": name }, "body": format!("I am {name}") }).to_string())
}

/// Computes the expected `Authorization` header (AWS Signature Version 4).
fn signature(asked: &Asked) -> String {
    let given = asked.header("authorization");
    let signed = given.split("SignedHeaders=").nth(1).and_then(|rest| rest.split(',').next()).unwrap_or_default();
    let headers: String = signed.split(';').map(|name| format!("{name}:{}\n", asked.header(name))).collect();
    let path = asked.line.split(' ').nth(1).unwrap_or_default().replace(':', "%3A");
    let hash = |text: &str| format!("{:x}", Sha256::digest(text));
    let canonical = format!("POST\n{path}\n\n{headers}\n{signed}\n{}", hash(&asked.body));
    let time = asked.header("x-amz-date");
    let scope = format!("{}/us-east-1/lambda/aws4_request", &time[..8]);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&canonical));
    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let first = sign(format!("AWS4{SECRET}").as_bytes(), &time[..8]);
    let key = ["us-east-1", "lambda", "aws4_request"].iter().fold(first, |key, part| sign(key.as_ref(), part));
    let signature: String = sign(key.as_ref(), &text).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("AWS4-HMAC-SHA256 Credential={ID}/{scope}, SignedHeaders={signed}, Signature={signature}")
}

fn call() {
    let (authority, stranger) = (Authority::new("public"), Authority::new("untrusted"));
    let hosts = authority.folder().join("hosts");
    fs::write(&hosts, format!("127.0.0.1 localhost {HOST}\n")).expect("a file");
    replace_file("/etc/hosts", &hosts);
    let files = authority.make("elsewhere", &["elsewhere.example"], Life::Valid);
    let (heard, calls) = mpsc::channel();
    let failures = serve_secretly("127.0.0.1:443", &files, move |asked| {
        let told = answer(asked);
        let _ = heard.send((signature(asked), asked.clone()));
        told
    });

    let agent = dev().env("SSL_CERT_FILE", &authority.file()).start();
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
    service(&agent, "web", 1).uses(&agent, "greet", 5432).register(&agent);
    let place = format!("{}:8443", agent.address);
    let gateway = ["-gateway=terminating", "-register", "-service", "exit", "-address", &place];
    let of_aws = |command: &mut Command| {
        command.env("AWS_ACCESS_KEY_ID", ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
    };
    let _proxies = [&gateway[..], &["-sidecar-for", "web"]].map(|args| connect_envoy_as(&agent, args, of_aws));

    let address = format!("{}:5432", agent.address);
    let ask = |path: &str, body: &str| {
        request(&address, "PUT", path, &[("Content-Type", "text/plain"), ("X-Mine", "1")], body.as_bytes()).ok()
    };
    // Nothing is sent to a server with the wrong name or an untrusted CA.
    for other in [None, Some(stranger.make("untrusted", &[HOST], Life::Valid))] {
        other.iter().for_each(|other| files.replace_by(other));
        for path in ["/", "/near/"] {
            while failures.try_recv().is_ok() {}
            wait_until("the certificate to be rejected", || {
                let status = ask(path, "hi").map(|answer| answer.status);
                status == Some(503) && failures.try_iter().any(|error| error.starts_with("received fatal alert"))
            });
        }
    }
    assert!(calls.try_recv().is_err());
    files.replace_by(&authority.make("aws", &[HOST], Life::Valid));

    for (path, name) in [("/a?b=c", "greet"), ("/near/a?b=c", "near"), ("/echo/a?b=c", "echo")] {
        let answer = wait_for(name, || ask(path, "hi").filter(|answer| answer.status < 300));
        let (wanted, asked) = calls.recv_timeout(PATIENCE).expect("a call");
        assert_eq!(asked.line, format!("POST /2015-03-31/functions/{}/invocations HTTP/1.1", arn(name)));
        assert_eq!((asked.header("host"), asked.header("authorization")), (HOST.to_owned(), wanted), "{path}");
        assert_eq!(asked.header("x-amz-invocation-type"), "RequestResponse");
        if name == "echo" {
            assert_eq!((answer.status, answer.text(), asked.body), (200, "hi".to_owned(), "hi".to_owned()));
            continue;
        }
        let told: Value = serde_json::from_str(&asked.body).expect("JSON");
        assert_eq!(
            (&told["method"], &told["raw_path"], &told["body"]),
            (&json!("PUT"), &json!("/a?b=c"), &json!("hi"))
        );
        assert_eq!((&told["headers"]["x-mine"], &told["query_string_parameters"]["b"]), (&json!("1"), &json!("c")));
        assert_eq!((answer.status, answer.text()), (201, format!("I am {name}")));
        assert_eq!(answer.header("x-from"), Some(name));
    }
}
