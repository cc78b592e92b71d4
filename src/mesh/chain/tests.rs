//! Golden tests: each scenario has config entries and the chain that they compile to. The
//! integration tests compare the same files with Consul's responses.

use super::{Chain, Request, compile};
use crate::tests::{entry, store};
use nix::time::{ClockId, clock_gettime};
use serde::Deserialize;
use serde_json::Value;
use std::path::PathBuf;
use tribune_types::GoDuration;
use tribune_types::service::MeshGateway;

/// The request parameters of a scenario, other than the service.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ScenarioRequest {
    datacenter: String,
    protocol: String,
    mesh_gateway: String,
    connect_timeout: GoDuration,
}

fn scenarios() -> Vec<PathBuf> {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("chain/scenarios");
    let files = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "json")).collect()
}

fn compiled(scenario: &Value) -> Chain {
    let entries = store(scenario["entries"].as_array().unwrap().iter().cloned().map(entry));
    let params: ScenarioRequest = serde_json::from_value(scenario["ask"].clone()).unwrap_or_default();
    let request = Request {
        service: scenario["service"].as_str().unwrap().to_owned(),
        datacenter: if params.datacenter.is_empty() { "dc1".into() } else { params.datacenter },
        trust_domain: "trust.consul".into(),
        mesh_gateway: MeshGateway { mode: params.mesh_gateway },
        protocol: params.protocol,
        connect_timeout: params.connect_timeout,
        ..Request::default()
    };
    compile(&entries, &request).unwrap()
}

#[test]
fn scenarios_compile_to_their_expected_chains() {
    let files = scenarios();
    assert!(files.len() > 10, "scenario files are missing");
    for path in files {
        let text = std::fs::read_to_string(&path).unwrap();
        let mut scenario: Value = serde_json::from_str(&text).unwrap();
        let chain = serde_json::to_value(compiled(&scenario)).unwrap();
        if std::env::var_os("TRIBUNE_WRITE_SCENARIOS").is_some() {
            scenario["chain"] = chain;
            std::fs::write(&path, serde_json::to_string_pretty(&scenario).unwrap() + "\n").unwrap();
            continue;
        }
        let expected = serde_json::to_string_pretty(&scenario["chain"]).unwrap();
        assert_eq!(serde_json::to_string_pretty(&chain).unwrap(), expected, "{}", path.display());
    }
}

#[test]
fn compile_time_is_linear_in_failover_targets() {
    let time = |count: usize| {
        let targets: Vec<_> = (0..count).map(|at| serde_json::json!({"Peer": format!("p{at}")})).collect();
        let body =
            serde_json::json!({"Kind": "service-resolver", "Name": "big", "Failover": {"*": {"Targets": targets}}});
        let entries = vec![std::sync::Arc::new(crate::ConfigEntry::read(body).unwrap())];
        let request = Request { service: "big".into(), datacenter: "dc1".into(), ..Request::default() };
        // CPU time, because a busy machine interrupts the long run but not the short one.
        let cpu_time = || std::time::Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).unwrap());
        let run = || {
            let start = cpu_time();
            assert_eq!(compile(&entries, &request).unwrap().targets.len(), count + 1);
            cpu_time() - start
        };
        (0..5).map(|_| run()).min().unwrap()
    };
    // Regression test: when each target cloned the whole entry, 16 times the targets took 100 times
    // as long.
    let (few, many) = (time(250), time(4000));
    assert!(many < few * 50, "{few:?} {many:?}");
}

#[test]
fn splitter_nesting_depth_is_limited() {
    let splitter = |at: usize| {
        entry(serde_json::json!({"Kind": "service-splitter", "Name": format!("s{at}"), "Splits": [
            {"Weight": 50, "Service": format!("s{}", at + 1)}, {"Weight": 50, "Service": format!("t{at}")},
        ]}))
    };
    let protocol = entry(serde_json::json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}));
    let entries: Vec<_> = std::iter::once(protocol).chain((0..100).map(splitter)).map(std::sync::Arc::new).collect();
    let request = Request { service: "s0".into(), datacenter: "dc1".into(), ..Request::default() };
    assert!(compile(&entries, &request).is_err());
    assert!(compile(&entries, &Request { service: "s50".into(), ..request }).is_ok());
}
