//! Configuration loading: what `validate` and `agent` accept and reject, including error messages
//! and source locations.

use crate::support::*;
use std::fs;
use std::path::Path;
use std::process::Output;

/// The sample configuration from the documentation, with realistic addresses.
const SAMPLE: &str = r#"
node_name = "192.168.1.164"
server = true
bootstrap = true
ui_config { enabled = true }
datacenter = "beijing-c"
data_dir = "/data01/consul"
log_level = "INFO"
log_file = "/opt/soft/consul/log/"
addresses { http = "0.0.0.0" }
client_addr = "0.0.0.0"
bind_addr = "192.168.1.164"
connect { enabled = true }
leave_on_terminate = true
"#;

/// Writes one file and validates it; paths in the output are reduced to the file's name.
fn validate(name: &str, text: &str) -> (Option<i32>, String, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join(name);
    fs::write(&path, text).expect("written");
    let output = run_cli(BINARY, &["validate", &path.display().to_string()], &[], b"");
    let strip_dir = |text: String| text.replace(&format!("{}/", dir.path().display()), "");
    (output.status.code(), strip_dir(stdout(&output)), strip_dir(stderr(&output)))
}

/// Runs an agent that is expected to fail at startup.
fn run_failing_agent(args: &[&str]) -> Output {
    let mut command = vec!["agent"];
    command.extend(args);
    run_cli(BINARY, &command, &[], b"")
}

#[test]
fn the_sample_file_validates_with_its_warnings() {
    let (code, out, err) = validate("consul.hcl", SAMPLE);
    assert_eq!((code, out.as_str()), (Some(0), "Configuration is valid!\n"));
    assert_eq!(
        err,
        "Node name \"192.168.1.164\" will not be discoverable via DNS due to invalid characters. Valid characters include all \
         alpha-numerics and dashes.\nbootstrap = true: do not enable unless necessary\n"
    );
}

#[test]
fn the_sample_file_runs_with_loopback_addresses() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path_of = |name: &str| dir.path().join(name).display().to_string();
    let address = unique_address();
    let text = SAMPLE
        .replace("192.168.1.164\"\nserver", "node1\"\nserver")
        .replace("192.168.1.164", &address)
        .replace("0.0.0.0", &address)
        .replace("/data01/consul", &path_of("data"))
        .replace("/opt/soft/consul/log/", &format!("{}/", path_of("logs")));
    fs::create_dir(dir.path().join("logs")).expect("a directory");
    let agent = AgentBuilder::new(BINARY, true)
        .address(&address)
        .file("consul.hcl", &text)
        .file("web.json", r#"{"services": [{"name": "web", "port": 80}]}"#)
        .start();
    let agent_self = agent.get("/v1/agent/self").json();
    assert_eq!(agent_self["Config"]["Datacenter"], "beijing-c");
    assert_eq!(agent_self["Config"]["NodeName"], "node1");
    wait_until("the service of the file", || agent.get("/v1/catalog/service/web").text().contains("\"web\""));
    wait_until("the log file", || Path::new(&path_of("logs/consul.log")).exists());
}

#[test]
fn invalid_files_are_rejected_with_name_location_and_reason() {
    let dir = "data_dir = \"/nowhere/tribune\"\nbind_addr = \"127.0.0.1\"\n";
    let cases = [
        (
            "a.hcl",
            "server = true\nports {\n  http = = 1\n}\n",
            "failed to parse a.hcl: At 3:10: Unknown token: 3:10 ASSIGN =",
        ),
        ("a.hcl", "x = \"never closed\n", "failed to parse a.hcl: At 1:18: literal not terminated"),
        (
            "a.json",
            "{\n  \"server\": true,\n}\n",
            "failed to parse a.json: invalid character '}' looking for beginning of object key string (at 3:1)",
        ),
        (
            "a.json",
            "[1]",
            "failed to parse a.json: json: cannot unmarshal array into Go value of type map[string]interface {}",
        ),
        (
            "a.hcl",
            "nosuchkey = 1\nports { zz = 1 }",
            "failed to parse a.hcl: 2 errors occurred:\n\t* invalid config key ports.zz\n\t* invalid config key nosuchkey\n\n",
        ),
        (
            "a.hcl",
            "server = \"yes\"",
            "failed to parse a.hcl: 1 error(s) decoding:\n\n* 'server' expected type 'bool', got unconvertible type 'string'",
        ),
        (
            "a.hcl",
            "server = true",
            "data_dir cannot be empty\nSet data_dir or -data-dir to the directory for the agent's state, or use 'agent -dev' to run in memory.",
        ),
    ];
    for (name, text, reason) in cases {
        let expected = (Some(1), String::new(), format!("Config validation failed: {reason}\n"));
        assert_eq!(validate(name, text), expected, "{text}");
    }
    let values = [
        (
            "check_update_interval = \"abc\"",
            "1 error occurred:\n\t* check_update_interval: invalid duration: \"abc\": time: invalid duration \"abc\"\n\n",
        ),
        ("ports { http = 70000 }", "1 error occurred:\n\t* ports.http: invalid port: 70000\n\n"),
        ("client_addr = \"nowhere\"", "1 error occurred:\n\t* client_addr: invalid ip address: nowhere\n\n"),
        ("bootstrap = true", "'bootstrap = true' requires 'server = true'"),
        ("recursors = [\"0.0.0.0\"]", "DNS recursor address cannot be 0.0.0.0, :: or [::]"),
        ("ports { dns = 8500 }", "HTTP address 127.0.0.1:8500 already configured for DNS"),
        (
            "service { name = \"a\" check { ttl = \"1s\" interval = \"1s\" } }",
            "service \"a\": check \"\": Interval and TTL cannot both be specified",
        ),
    ];
    for (text, reason) in values {
        let expected = (Some(1), String::new(), format!("Config validation failed: {reason}\n"));
        assert_eq!(validate("a.hcl", &format!("{dir}{text}")), expected, "{text}");
    }
}

#[test]
fn validate_reads_directories_and_supports_its_flags() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().display().to_string();
    fs::write(dir.path().join("a.json"), "{\"data_dir\": \"/nowhere/tribune\"}").expect("written");
    fs::write(dir.path().join("b.hcl"), "bind_addr = \"127.0.0.1\"").expect("written");
    fs::write(dir.path().join("c.txt"), "bogus = true").expect("written");
    fs::write(dir.path().join("d.env"), "NOT=read").expect("written");
    let run = |args: &[&str]| {
        let output = run_cli(BINARY, args, &[], b"");
        (output.status.code(), stdout(&output), stderr(&output))
    };
    let skipped =
        format!("skipping file {path}/c.txt, extension must be .hcl or .json, or config format must be set\n");
    assert_eq!(run(&["validate", &path]), (Some(0), "Configuration is valid!\n".to_string(), skipped));
    assert_eq!(run(&["validate", "-quiet", &path]), (Some(0), String::new(), String::new()));
    let forced = format!(
        "Config validation failed: failed to parse {path}/c.txt: 1 error occurred:\n\t* invalid config key bogus\n\n\n"
    );
    assert_eq!(run(&["validate", "-config-format=hcl", &path]), (Some(1), String::new(), forced));
    let none = (Some(1), String::new(), "Must specify at least one config file or directory\n".to_string());
    assert_eq!(run(&["validate"]), none);
    let format = (Some(1), String::new(), "-config-format must be either 'hcl' or 'json\n".to_string());
    assert_eq!(run(&["validate", "-config-format=x", &path]), format);
    let unknown = "flag provided but not defined: -quite\nDid you mean -quiet?\nSee 'tribune validate -help'.\n";
    assert_eq!(run(&["validate", "-quite", &path]), (Some(1), String::new(), unknown.to_string()));
    let missing = "Config validation failed: config: Open failed on /nowhere/x.hcl. open /nowhere/x.hcl: no such file or directory\n";
    assert_eq!(run(&["validate", "/nowhere/x.hcl"]), (Some(1), String::new(), missing.to_string()));
}

#[test]
fn startup_errors_are_reported_with_exit_code_1() {
    let cases: [(&[&str], &str); 9] = [
        (
            &["-bind=127.0.0.1"],
            "==> data_dir cannot be empty\nSet data_dir or -data-dir to the directory for the agent's state, or use 'agent -dev' to run in memory.\n",
        ),
        (&["-dev", "-bind=nowhere"], "==> bind_addr cannot be empty\n"),
        (&["-dev", "-bootstrap-expect=3"], "==> 'bootstrap_expect > 0' not allowed in dev mode\n"),
        (&["-dev", "-encrypt=abc"], "==> encrypt has invalid key: illegal base64 data at input byte 0\n"),
        (
            &["-dev", "-hcl", "bogus = 1"],
            "==> failed to parse flags-0.hcl: 1 error occurred:\n\t* invalid config key bogus\n\n\n",
        ),
        (
            &["-dev", "-config-file=/nowhere/x.hcl"],
            "==> config: Open failed on /nowhere/x.hcl. open /nowhere/x.hcl: no such file or directory\n",
        ),
        (&["-dev", "-config-format=x"], "==> config: -config-format must be either 'hcl' or 'json'\n"),
        (
            &["-dev", "-log-level=loud"],
            "==> Invalid log level: loud. Valid log levels are: [TRACE DEBUG INFO WARN ERR ERROR]\n",
        ),
        (&["-dev", "extra"], "==> Unexpected extra arguments: [extra]\n"),
    ];
    for (args, text) in cases {
        let output = run_failing_agent(args);
        assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(1), text), "{args:?}");
    }
    let output = run_failing_agent(&["-dev", "-bogus"]);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(text, "flag provided but not defined: -bogus\nSee 'tribune agent -help'.\n");
}

#[test]
fn port_in_use_is_reported() {
    let first = dev().start();
    let mut second = dev().address(&first.address).no_wait().start();
    assert_eq!(second.wait_exit(), Some(1), "{}", second.log());
    let log = second.log();
    assert!(log.contains("address already in use"), "{log}");
    assert!(log.contains(&first.address), "{log}");
    assert_eq!(first.get("/v1/status/leader").status, 200);
}

#[test]
fn data_directory_is_locked_by_one_agent() {
    let first = server().start();
    let mut second = server().dir(&first.dir).no_wait().start();
    assert_eq!(second.wait_exit(), Some(1), "{}", first.log());
    let data = first.dir.join("data").display().to_string();
    assert!(first.log().contains(&data), "the directory is named: {}", first.log());
    first.put_ok("/v1/kv/still", "here");
}

#[test]
fn unusable_data_directory_is_reported() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("file");
    fs::write(&file, "").expect("written");
    let start = |path: &str| {
        run_failing_agent(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", &format!("-data-dir={path}")])
    };
    let file = file.display().to_string();
    let output = start(&file);
    assert_eq!(
        (output.status.code(), stderr(&output)),
        (Some(1), format!("==> data_dir {file:?} is not a directory\n"))
    );
    for path in [format!("{file}/data"), "/proc/tribune/data".to_string()] {
        let output = start(&path);
        let text = stdout(&output) + &stderr(&output);
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains(&path), "{text}");
    }
}

#[test]
fn a_reload_with_a_bad_file_changes_nothing() {
    let agent = dev().file("a.hcl", "service { name = \"one\" }").start();
    let path = agent.dir.join("config/a.hcl");
    fs::write(&path, "service { name = \"two\" } bogus = 1").expect("written");
    let response = agent.put("/v1/agent/reload", "");
    assert_eq!(response.status, 500, "{}", response.text());
    assert!(response.text().contains("invalid config key bogus"), "{}", response.text());
    assert!(agent.get("/v1/agent/services").json().get("one").is_some());
    fs::write(&path, "service { name = \"two\" }").expect("written");
    agent.put_ok("/v1/agent/reload", "");
    let services = agent.get("/v1/agent/services").json();
    assert!(services.get("two").is_some() && services.get("one").is_none(), "{services}");
}

#[test]
fn validate_finds_startup_errors_with_their_location() {
    let service =
        "service {\n name = \"web\"\n check {\n  args = [\"/bin/sh\", \"-c\", \"exit 0\"]\n  interval = \"9s\"\n }\n}";
    // (configuration, line number, start of the error message)
    let cases = [
        ("log_level = \"verbose\"", 3, "Invalid log level: verbose. Valid log levels are: "),
        ("tls {\n https {\n  ca_file = \"/nowhere/ca.pem\"\n }\n}", 5, ""),
        (service, 6, "Failed to register service \"web\": Scripts are disabled on this agent; to enable, "),
        ("node_id = \"x\"", 3, "node_id is invalid: uuid string is wrong length"),
        ("acl {\n default_policy = \"maybe\"\n}", 4, "Unsupported default ACL policy: maybe"),
        ("watches = [{ type = \"key\" args = [\"true\"] }]", 3, "Must specify a single key to watch"),
    ];
    for (text, line, beginning) in cases {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = dir.path().join("data").display().to_string();
        let address = unique_address();
        let full_config =
            format!("data_dir = {data:?}\nbind_addr = \"{address}\" client_addr = \"{address}\"\n{text}\n");
        let (code, out, err) = validate("a.hcl", &full_config);
        assert_eq!((code, out.as_str()), (Some(1), ""), "{text}: {err}");
        let expected = format!("Config validation failed: a.hcl:{line}: {beginning}");
        assert!(err.starts_with(&expected), "{text}: {err}");
        // Startup fails with the same message.
        let file = dir.path().join("a.hcl");
        fs::write(&file, &full_config).expect("written");
        let output = run_failing_agent(&["-server", "-bootstrap", &format!("-config-file={}", file.display())]);
        let printed = stdout(&output) + &stderr(&output);
        assert_eq!(output.status.code(), Some(1), "{text}: {printed}");
        let reason = err.trim_end().rsplit(&format!("a.hcl:{line}: ")).next().expect("a reason").to_owned();
        let reason = reason.trim_start_matches("node_id is invalid: ");
        assert!(printed.replace("\\\"", "\"").contains(reason), "{text}: {reason:?} is not in {printed}");
    }
    let sockets = "addresses { http = \"unix:///nowhere/x\" }\nunix_sockets { user = \"no such user\" }";
    let (code, _, err) =
        validate("a.hcl", &format!("data_dir = \"/nowhere/tribune\"\nbind_addr = \"127.0.0.1\"\n{sockets}"));
    assert_eq!((code, err.as_str()), (Some(1), "Config validation failed: unix_sockets: unknown user no such user\n"));
    let fine = service.replace("/bin/sh", "/nowhere/check");
    let text = format!(
        "data_dir = \"/nowhere/tribune\"\nbind_addr = \"127.0.0.1\"\nenable_local_script_checks = true\n{fine}"
    );
    let (code, _, err) = validate("a.hcl", &text);
    assert_eq!((code, err.as_str()), (Some(0), "a.hcl:7: Check program /nowhere/check does not exist\n"));
}
