//! `tls ca create` and `tls cert create`: files, contents and errors, compared with Consul if it is
//! available.

use crate::support::*;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

fn run(binary: &str, dir: &Path, args: &[&str]) -> Output {
    Command::new(binary).arg("tls").args(args).current_dir(dir).output().expect("the command runs")
}

fn ok(dir: &Path, args: &[&str]) -> String {
    let output = run(BINARY, dir, args);
    assert!(output.status.success(), "{args:?}: {}", stderr(&output));
    stdout(&output)
}

#[track_caller]
fn assert_fails(dir: &Path, args: &[&str], text: &str) {
    let output = run(BINARY, dir, args);
    assert_eq!((output.status.code(), stderr(&output).trim_end()), (Some(1), text), "{args:?}");
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("the file exists").permissions().mode() & 0o777
}

#[test]
fn files_have_their_names_modes_and_numbers() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir_path = dir.path();
    assert_fails(
        dir_path,
        &["cert", "create", "-server"],
        "Error reading CA: open consul-agent-ca.pem: no such file or directory",
    );
    assert_eq!(ok(dir_path, &["ca", "create"]), "==> Saved consul-agent-ca.pem\n==> Saved consul-agent-ca-key.pem\n");
    assert_fails(dir_path, &["ca", "create"], "consul-agent-ca.pem already exists.");
    let text = ok(dir_path, &["cert", "create", "-server", "-node", "n1"]);
    let expected = "==> WARNING: Server Certificates grants authority to become a\n    server and access all state in the \
                    cluster including root keys\n    and all ACL tokens. Do not distribute them to production hosts\n    \
                    that are not server nodes. Store them as securely as CA keys.\n==> Using consul-agent-ca.pem and \
                    consul-agent-ca-key.pem\n==> Saved dc1-server-consul-0.pem\n==> Saved dc1-server-consul-0-key.pem\n";
    assert_eq!(text, expected);
    assert!(ok(dir_path, &["cert", "create", "-client"]).ends_with("==> Saved dc1-client-consul-0-key.pem\n"));
    assert!(ok(dir_path, &["cert", "create", "-client"]).ends_with("==> Saved dc1-client-consul-1-key.pem\n"));
    assert!(ok(dir_path, &["cert", "create", "-cli", "-dc", "far"]).ends_with("==> Saved far-cli-consul-0-key.pem\n"));
    for name in ["consul-agent-ca.pem", "dc1-server-consul-0.pem", "dc1-client-consul-1.pem"] {
        assert_eq!(mode(&dir_path.join(name)), 0o644, "{name}");
    }
    for name in ["consul-agent-ca-key.pem", "dc1-server-consul-0-key.pem", "far-cli-consul-0-key.pem"] {
        assert_eq!(mode(&dir_path.join(name)), 0o600, "{name}");
        let text = std::fs::read_to_string(dir_path.join(name)).expect("a key");
        assert!(text.starts_with("-----BEGIN EC PRIVATE KEY-----\n"), "{name}");
    }
    let key = std::fs::read(dir_path.join("dc1-client-consul-0-key.pem")).expect("a key");
    let other = std::fs::read(dir_path.join("dc1-client-consul-1-key.pem")).expect("a key");
    assert_ne!(key, other);
}

#[test]
fn invalid_arguments_are_rejected_and_create_no_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir_path = dir.path();
    ok(dir_path, &["ca", "create"]);
    std::fs::write(dir_path.join("empty.pem"), "").expect("a file");
    let before = std::fs::read_dir(dir_path).expect("a directory").count();
    let kind = "Please provide either -server, -client, or -cli";
    let cases: [(&[&str], &str); 14] = [
        (&["cert", "create"], kind),
        (&["cert", "create", "-server", "-cli"], kind),
        (&["cert", "create", "-client", "-node", "n1"], "-node requires -server"),
        (&["cert", "create", "-client", "-ca", ""], "Please provide the ca"),
        (&["cert", "create", "-client", "-key", ""], "Please provide the key"),
        (&["cert", "create", "-client", "-ca", "x"], "Error reading CA: open x: no such file or directory"),
        (&["cert", "create", "-client", "-key", "x"], "Error reading CA key: open x: no such file or directory"),
        (
            &["cert", "create", "-client", "-key", "consul-agent-ca.pem"],
            "unknown PEM block type for signing key: CERTIFICATE",
        ),
        (
            &["cert", "create", "-client", "-ca", "consul-agent-ca-key.pem"],
            "first PEM-block should be CERTIFICATE type",
        ),
        (&["cert", "create", "-client", "-ca", "empty.pem"], "no PEM-encoded data found"),
        (&["cert", "create", "-client", "-days", "-3"], "x509: certificate has expired or is not yet valid"),
        (
            &["cert", "create", "-client", "-additional-ipaddress", "foo"],
            "-additional-ipaddress: \"foo\" is not an IP address",
        ),
        (&["ca", "create", "-domain", "other", "-days", "0"], "-days must be at least 1"),
        (&["ca", "create", "-domain", "other", "-days", "99999999"], "-days cannot be more than 36525"),
    ];
    for (args, text) in cases {
        assert_fails(dir_path, args, text);
    }
    assert_eq!(std::fs::read_dir(dir_path).expect("a directory").count(), before);
    ok(dir_path, &["cert", "create", "-cli"]);
    let wrong = ["cert", "create", "-client", "-key", "dc1-cli-consul-0-key.pem"];
    assert_fails(dir_path, &wrong, "x509: provided PrivateKey doesn't match parent's PublicKey");
}

#[test]
fn name_constrained_ca_signs_only_permitted_names() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir_path = dir.path();
    ok(dir_path, &["ca", "create", "-domain=own", "-name-constraint", "-additional-name-constraint=ui.example"]);
    ok(dir_path, &["cert", "create", "-server", "-domain=own"]);
    ok(dir_path, &["cert", "create", "-server", "-domain=own", "-additional-dnsname=ui.example"]);
    let text = "x509: a root or intermediate certificate is not authorized to sign for this name: a name of the certificate \
                is not permitted by any constraint";
    assert_fails(dir_path, &["cert", "create", "-server", "-domain=own", "-additional-dnsname=bad.example"], text);
}

/// Returns `openssl`'s description of a certificate, without the fields that differ between runs.
fn describe_certificate(path: &Path) -> String {
    let output =
        Command::new("openssl").args(["x509", "-noout", "-text", "-in"]).arg(path).output().expect("openssl runs");
    assert!(output.status.success(), "{}", stderr(&output));
    let text = stdout(&output);
    let keep = |line: &&str| {
        let line = line.trim();
        let random = line.chars().all(|c| c.is_ascii_hexdigit() || c == ':');
        let varies = ["Issuer:", "Subject:", "Not Before", "Not After"].iter().any(|start| line.starts_with(start));
        !random && !varies
    };
    let text: String = text.lines().filter(keep).map(|line| format!("{}\n", line.trim_end())).collect();
    // The order of extensions has no meaning.
    let (extensions, signature) = text.rsplit_once("\n    Signature Algorithm").expect("a signature");
    let mut parts: Vec<&str> = extensions.split("\n            X509v3 ").collect();
    parts[1..].sort_unstable();
    parts.join("\n") + signature
}

#[test]
fn certificate_layout_matches_consul() {
    if !require_program("openssl") {
        return;
    }
    let Some(consul) = require_consul() else { return };
    let (tribune_dir, consul_dir) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let commands: [&[&str]; 7] = [
        &["ca", "create"],
        &["cert", "create", "-server", "-node=n1", "-additional-dnsname=a.b", "-additional-ipaddress=10.0.0.1"],
        &["cert", "create", "-client", "-additional-ipaddress=::1"],
        &["cert", "create", "-cli", "-additional-dnsname=a.b", "-additional-ipaddress=10.0.0.1"],
        &["ca", "create", "-domain=own", "-name-constraint", "-additional-name-constraint=ui.example", "-days=10"],
        &["cert", "create", "-server", "-domain=own", "-dc=far"],
        &["cert", "create", "-client", "-domain=own", "-days=3"],
    ];
    for args in commands {
        let (tribune_output, consul_output) =
            (run(BINARY, tribune_dir.path(), args), run(&consul, consul_dir.path(), args));
        assert_eq!(
            (stdout(&tribune_output), tribune_output.status.code()),
            (stdout(&consul_output), consul_output.status.code()),
            "{args:?}"
        );
    }
    let names = [
        "consul-agent-ca.pem",
        "dc1-server-consul-0.pem",
        "dc1-client-consul-0.pem",
        "dc1-cli-consul-0.pem",
        "own-agent-ca.pem",
        "far-server-own-0.pem",
        "dc1-client-own-0.pem",
    ];
    for name in names {
        assert_eq!(
            describe_certificate(&tribune_dir.path().join(name)),
            describe_certificate(&consul_dir.path().join(name)),
            "{name}"
        );
    }
    // Each binary can sign with the CA that the other one created.
    let signed = ["cert", "create", "-server", "-domain=own", "-dc=mixed"];
    let output = run(BINARY, consul_dir.path(), &signed);
    assert!(output.status.success(), "{}", stderr(&output));
    let output = run(&consul, tribune_dir.path(), &signed);
    assert!(output.status.success(), "{}", stderr(&output));
}
