//! User-supplied names in CLI requests: any name is escaped as one path segment, and an empty name
//! never means "all".

use crate::support::*;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

/// A mock agent that records the request line of every request.
struct MockAgent {
    address: String,
    requests: mpsc::Receiver<String>,
}

impl MockAgent {
    /// Starts the server. `respond` maps a request line to the raw HTTP response.
    fn start(respond: fn(&str) -> String) -> MockAgent {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let (sender, requests) = mpsc::channel();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut reader = BufReader::new(stream.expect("a connection"));
                let mut lines = Vec::new();
                loop {
                    let mut line = String::new();
                    match reader.read_line(&mut line) {
                        Ok(1..) if !line.trim_end().is_empty() => lines.push(line.trim_end().to_owned()),
                        _ => break,
                    }
                }
                let Some(request) = lines.first().map(|line| line.trim_end_matches(" HTTP/1.1")) else { continue };
                let length =
                    lines.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                let _ = reader.read_exact(&mut vec![0; length.unwrap_or(0)]);
                // The receiver is dropped when the test ends.
                if sender.send(request.to_owned()).is_err() {
                    return;
                }
                let _ = reader.get_mut().write_all(respond(request).as_bytes());
            }
        });
        MockAgent { address, requests }
    }

    /// Runs a command and returns its exit code, its stderr and the requests that it sent.
    fn run(&self, args: &[&str]) -> (Option<i32>, String, Vec<String>) {
        let output = run_cli(BINARY, args, &[("CONSUL_HTTP_ADDR", &self.address)], b"");
        (output.status.code(), stderr(&output), self.requests.try_iter().collect())
    }
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nX-Consul-Index: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// ACL lists in which commands look up ID prefixes.
const LISTS: [&str; 4] = ["binding-rules", "policies", "roles", "tokens"];

#[test]
fn names_are_escaped_as_one_path_segment_in_every_command() {
    // `{}` stands for the name. Other requests of these commands have fixed paths.
    let commands = [
        "acl auth-method delete -name={}",
        "acl auth-method read -name={}",
        "acl auth-method update -name={}",
        "acl binding-rule delete -id={}",
        "acl binding-rule read -id={}",
        "acl binding-rule update -id={} -bind-name=x",
        "acl policy delete -id={}",
        "acl policy delete -name={}",
        "acl policy read -id={}",
        "acl policy read -name={}",
        "acl policy update -id={}",
        "acl role delete -id={}",
        "acl role read -id={}",
        "acl role read -name={}",
        "acl role update -id={}",
        "acl templated-policy preview -name={}",
        "acl templated-policy read -name={}",
        "acl token clone -accessor-id={}",
        "acl token delete -accessor-id={}",
        "acl token read -accessor-id={}",
        "acl token update -accessor-id={}",
        "catalog nodes -service={}",
        "catalog services -node={}",
        "event -name={}",
        "exec -prefix={} true",
        "force-leave {}",
        "join {}",
        "kv delete {}",
        "kv delete -recurse {}",
        "kv export {}",
        "kv get {}",
        "kv get -keys {}",
        "kv get -recurse {}",
        "kv import [{\"key\":\"{}\",\"value\":\"\"}]",
        "kv put {} x",
        "lock {} true",
        "lock -n=2 {} true",
        "maint -enable -service={}",
        "services deregister -id={}",
        "watch -type=checks -service={}",
        "watch -type=checks -state={}",
        "watch -type=key -key={}",
        "watch -type=keyprefix -prefix={}",
        "watch -type=service -service={}",
    ];
    // Created sessions get the name as their ID.
    let listener = MockAgent::start(|request| match request {
        request if request.starts_with("GET /v1/kv/") || request.starts_with("GET /v1/health/") => ok("[]"),
        request if request.starts_with("PUT /v1/kv/") => ok("false"),
        // An ID may be a prefix, which the command resolves through the list.
        request if LISTS.iter().any(|list| request == format!("GET /v1/acl/{list}")) => {
            ok(r#"[{"ID":"../agent/leave","AccessorID":"../agent/leave","Name":"../agent/leave"}]"#)
        }
        _ => ok(r#"{"ID":"../agent/leave","Config":{"NodeName":"n"}}"#),
    });
    for command in commands {
        let args: Vec<String> = command.split(' ').map(|word| word.replace("{}", "../agent/leave")).collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        // Without a timeout, `lock` would retry forever.
        let prefix: &[&str] = if args[0] == "lock" { &["lock", "-timeout=1ms"] } else { &args[..1] };
        let (_, errors, requests) = listener.run(&[prefix, &args[1..]].concat());
        let named = requests.iter().any(|request| request.contains("/..%2Fagent%2Fleave"));
        assert!(named, "{command}: {requests:?} {errors}");
        let paths = requests.iter().filter_map(|request| request.split(' ').nth(1)?.split('?').next());
        for path in paths {
            assert!(path != "/v1/agent/leave" && !path.split('/').any(|part| part == ".."), "{command}: {requests:?}");
        }
    }
}

#[test]
fn empty_name_is_rejected_instead_of_matching_everything() {
    let listener = MockAgent::start(|_| ok("{}"));
    let commands = [
        "acl binding-rule list -method=",
        "acl token delete -accessor-id=",
        "catalog nodes -service=",
        "catalog services -node=",
        "event -name=x -node=",
        "event -name=x -service=",
        "exec -node= true",
        "exec -service= true",
        "exec -prefix= true",
        "force-leave ",
        "join ",
        "kv delete -recurse",
        "kv delete -recurse ",
        "kv put  x",
        "lock  true",
        "lock / true",
        "maint -enable -service=",
        "maint -disable -service=",
        "operator raft transfer-leader -id=",
        "services deregister -id=",
        "watch -type=checks -service=",
        "watch -type=event -name=",
        "watch -type=keyprefix -prefix=",
    ];
    for command in commands {
        let args: Vec<&str> = command.split(' ').collect();
        let (code, errors, requests) = listener.run(&args);
        assert_eq!((code, requests), (Some(1), Vec::new()), "{command}: {errors}");
        assert!(!errors.trim().is_empty(), "{command}");
    }
}

#[test]
fn only_reads_follow_redirects_and_only_within_the_host() {
    let listener = MockAgent::start(|request| match request {
        request if request.contains("/v1/kv/moved") => ok(r#"[{"Key":"moved","Value":"eA=="}]"#),
        request if request.contains("/v1/kv/away") => redirect("http://localhost:1/v1/kv/moved"),
        _ => redirect("/v1/kv/moved"),
    });
    let (code, errors, requests) = listener.run(&["kv", "get", "a"]);
    assert_eq!((code, requests), (Some(0), vec!["GET /v1/kv/a".into(), "GET /v1/kv/moved".into()]), "{errors}");
    for args in [&["kv", "put", "a", "x"][..], &["kv", "delete", "a"], &["kv", "get", "away"]] {
        let (code, errors, requests) = listener.run(args);
        assert_eq!((code, requests.len()), (Some(1), 1), "{args:?}: {errors}");
        assert!(errors.contains("307 (a redirect to http://"), "{args:?}: {errors}");
    }
}

fn redirect(target: &str) -> String {
    format!("HTTP/1.1 307 Temporary Redirect\r\nLocation: {target}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
}

#[test]
fn keys_with_path_traversal_are_treated_literally() {
    let agent = dev().start();
    let run = |args: &[&str]| {
        let output = agent.cli(args);
        assert_eq!(output.status.code(), Some(0), "{args:?}: {}", stderr(&output));
        stdout(&output)
    };
    let keys = || agent.get("/v1/kv/?keys").json();
    run(&["kv", "put", "apps/a", "x"]);
    run(&["kv", "put", "../agent/leave", "x"]);
    run(&["kv", "put", "apps//b", "x"]);
    run(&["kv", "put", "..", "x"]);
    assert_eq!(keys(), serde_json::json!(["..", "../agent/leave", "apps//b", "apps/a"]));
    run(&["kv", "delete", "-recurse", "apps/.."]);
    run(&["kv", "delete", "apps/"]);
    run(&["kv", "delete", ".."]);
    run(&["kv", "delete", "-recurse", "apps//"]);
    assert_eq!(keys(), serde_json::json!(["../agent/leave", "apps/a"]));
    run(&["kv", "delete", "-recurse", "/"]);
    assert_eq!(keys(), serde_json::json!([]));
}
