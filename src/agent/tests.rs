//! Registration tests on an agent without servers: defaults, rollback and persistence.

use crate::*;
use std::path::Path;
use std::time::Duration;
use tribune_config::{CheckDefinitionFile, ServiceDefinition};
use tribune_types::{GoDuration, HealthCheck};

async fn agent_with(config: RuntimeConfig) -> Agent {
    let any = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    let lan = Pool::start(tribune_gossip::PoolConfig::new(&config.node_name, any)).await.expect("a pool");
    let servers = tribune_rpc::Servers::new(tribune_rpc::CallSettings::default());
    let connections = tribune_rpc::Connections::new(tribune_rpc::ConnectionSettings::default());
    let delegate = Delegate::Client(Client::new("dc1", servers, connections));
    Agent::new(AgentParts {
        config,
        load: Load::default(),
        node_id: "id".into(),
        tokens: Arc::default(),
        token_store: PersistedTokens::default(),
        lan,
        wan: None,
        delegate,
        tls: Arc::new(tribune_tls::Configurator::plain()),
    })
}

fn config(data_dir: &Path) -> RuntimeConfig {
    let mut config = RuntimeConfig {
        node_name: "n1".into(),
        data_dir: Some(data_dir.to_owned()),
        check_output_max_size: 4096,
        check_deregister_interval_min: GoDuration::secs(60),
        ..RuntimeConfig::default()
    };
    (config.ports.sidecar_min_port, config.ports.sidecar_max_port) = (21000, 21255);
    config
}

fn ttl(id: &str) -> CheckType {
    CheckType { check_id: id.into(), ttl: GoDuration::secs(3600), ..CheckType::default() }
}

fn web(checks: Vec<CheckType>) -> ServiceRegistration {
    ServiceRegistration {
        service: NodeService { service: "web".into(), address: "10.0.0.1".into(), port: 80, ..NodeService::default() },
        checks,
        token: "t".into(),
        source: Source::Remote,
        replace_existing_checks: false,
    }
}

fn ids<T>(map: BTreeMap<String, T>) -> Vec<String> {
    map.into_keys().collect()
}

#[tokio::test]
async fn registration_generates_check_ids_names_and_tagged_addresses() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    agent.register_service(web(vec![ttl("")])).await.expect("valid");
    assert_eq!(ids(agent.local().checks()), ["service:web"]);
    agent.register_service(web(vec![ttl(""), ttl("own")])).await.expect("valid");
    assert_eq!(ids(agent.local().checks()), ["own", "service:web", "service:web:1"]);
    let replacing = ServiceRegistration { replace_existing_checks: true, ..web(vec![ttl("own")]) };
    agent.register_service(replacing).await.expect("valid");
    assert_eq!(ids(agent.local().checks()), ["own"]);
    let check = agent.local().check("own").expect("exists");
    assert_eq!((check.name.as_str(), check.kind.as_str()), ("Service 'web' check", "ttl"));
    assert_eq!((check.status.as_str(), check.interval.as_str()), ("critical", ""));
    let service = agent.local().service("web").expect("its id is its name");
    let addresses = service.tagged_addresses.clone().expect("generated");
    assert_eq!(ids(addresses), ["lan_ipv4", "wan_ipv4"]);
}

#[tokio::test]
async fn a_definition_that_fails_midway_leaves_nothing_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    let script =
        CheckType { script_args: Some(vec!["true".into()]), interval: GoDuration::secs(10), ..CheckType::default() };
    let error = agent.register_service(web(vec![ttl("first"), script])).await.expect_err("scripts are off");
    assert!(error.message.starts_with("Scripts are disabled on this agent"), "{error}");
    assert!(agent.local().services().is_empty() && agent.local().checks().is_empty());
    assert!(agent.inner.persistence.load_services().expect("readable").is_empty());
}

#[tokio::test]
async fn a_ttl_check_keeps_its_state_when_it_is_registered_again_and_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    agent.register_service(web(vec![ttl("c")])).await.expect("valid");
    agent.update_ttl_check("c", CheckStatus::Passing, "fine").expect("a TTL check");
    agent.register_service(web(vec![ttl("c")])).await.expect("valid");
    assert_eq!(state(&agent), ("passing".into(), "fine".into()));
    agent.set_service_maintenance("web", true, "", "").await.expect("known");
    let restarted = agent_with(config(directory.path())).await;
    restarted.load_definitions(&restarted.config()).expect("readable");
    assert_eq!(state(&restarted), ("passing".into(), "fine".into()));
    assert_eq!(restarted.local().service_token("web").as_deref(), Some("t"));
    assert_eq!(ids(restarted.local().checks()), ["_service_maintenance:web", "c"]);
    restarted.deregister_service("web").await.expect("known");
    let again = agent_with(config(directory.path())).await;
    again.load_definitions(&again.config()).expect("readable");
    assert!(again.local().services().is_empty() && again.local().checks().is_empty());
}

/// Returns a script check whose interval is so long that it runs only once.
fn script(line: &str) -> CheckType {
    let args = ["/bin/sh", "-c", line].map(str::to_owned).to_vec();
    CheckType {
        check_id: "c".into(),
        script_args: Some(args),
        interval: GoDuration::secs(3600),
        ..CheckType::default()
    }
}

fn state(agent: &Agent) -> (String, String) {
    let check = agent.local().check("c").expect("exists");
    (check.status.clone(), check.output.clone())
}

fn check_state(status: &str, output: &str) -> (String, String) {
    (status.to_owned(), output.to_owned())
}

#[tokio::test]
async fn restored_check_that_cannot_run_stays_critical() {
    let directory = tempfile::tempdir().expect("a directory");
    let with_scripts = |enable_script_checks| RuntimeConfig { enable_script_checks, ..config(directory.path()) };
    let agent = agent_with(with_scripts(true)).await;
    agent.register_service(web(vec![script("exit 0")])).await.expect("valid");
    let reason =
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true";
    for _ in 0..2 {
        let scripts_off = agent_with(with_scripts(false)).await;
        scripts_off.load_definitions(&scripts_off.config()).expect("readable");
        assert_eq!(state(&scripts_off), check_state("critical", reason));
    }
    let scripts_on = agent_with(with_scripts(true)).await;
    scripts_on.load_definitions(&scripts_on.config()).expect("readable");
    assert!(scripts_on.inner.running_checks.lock().contains_key("c"), "it runs again once it may");
}

#[tokio::test]
async fn rejected_definition_leaves_running_check_unchanged() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    agent.register_service(web(vec![ttl("c")])).await.expect("valid");
    agent.update_ttl_check("c", CheckStatus::Passing, "fine").expect("a TTL check");
    let moved = ServiceRegistration {
        service: NodeService { port: 81, ..web(Vec::new()).service },
        ..web(vec![script("exit 0")])
    };
    agent.register_service(moved).await.expect_err("scripts are off");
    assert_eq!(state(&agent), check_state("passing", "fine"));
    assert_eq!(agent.local().service("web").expect("exists").port, 80);
    agent.update_ttl_check("c", CheckStatus::Warning, "it still listens").expect("a TTL check");
}

#[tokio::test]
async fn check_results_survive_a_restart_until_they_expire() {
    let directory = tempfile::tempdir().expect("a directory");
    let tcp = CheckType { tcp: "127.0.0.1:1".into(), interval: GoDuration::secs(3600), ..ttl("c") };
    let tcp = CheckType { ttl: GoDuration::ZERO, ..tcp };
    let agent = agent_with(config(directory.path())).await;
    agent.register_service(web(vec![tcp])).await.expect("valid");
    agent.inner.sink.update("c", CheckStatus::Passing, "fine".into());
    agent.store_results();
    let restarted = || async {
        let agent = agent_with(config(directory.path())).await;
        agent.load_definitions(&agent.config()).expect("readable");
        state(&agent)
    };
    assert_eq!(restarted().await, check_state("passing", "fine"));
    agent.inner.persistence.store_check_state("c", "passing", "fine", Duration::ZERO).expect("stored");
    assert_eq!(restarted().await, check_state("critical", ""));
    agent.deregister_service("web").await.expect("known");
    agent.store_results();
    assert_eq!(agent.inner.persistence.load_check_state("c"), None);
}

#[tokio::test]
async fn corrupt_files_are_set_aside_and_the_rest_is_loaded() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    agent.register_service(web(vec![ttl("c")])).await.expect("valid");
    let mut other = web(vec![ttl("d")]);
    other.service.service = "other".into();
    agent.register_service(other).await.expect("valid");
    let files = |name: &str| {
        let entries = std::fs::read_dir(directory.path().join(name)).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect::<Vec<_>>()
    };
    let web_file =
        files("services").into_iter().find(|path| std::fs::read_to_string(path).expect("text").contains("\"web\""));
    std::fs::write(web_file.expect("stored"), "{\"Token\"").expect("corrupted");
    let restarted = agent_with(config(directory.path())).await;
    restarted.load_definitions(&restarted.config()).expect("the rest is readable");
    assert_eq!(
        (ids(restarted.local().services()), ids(restarted.local().checks())),
        (vec!["other".into()], vec!["d".into()])
    );
    assert_eq!((files("services").len(), files("services/set-aside").len()), (1, 1));
    assert_eq!((files("checks").len(), files("checks/set-aside").len()), (1, 1), "its check is set aside too");
}

#[tokio::test]
async fn changing_the_target_retains_status_and_clears_output() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    let tcp = |port: u16, seconds| CheckType {
        check_id: "c".into(),
        tcp: format!("127.0.0.1:{port}"),
        interval: GoDuration::secs(seconds),
        ..CheckType::default()
    };
    agent.register_service(web(vec![tcp(1, 3600)])).await.expect("valid");
    for (next, output) in [(tcp(1, 3600), "fine"), (tcp(1, 1800), "fine"), (tcp(2, 1800), "")] {
        agent.inner.sink.update("c", CheckStatus::Passing, "fine".into());
        agent.register_service(web(vec![next])).await.expect("valid");
        assert_eq!(state(&agent), check_state("passing", output));
    }
}

#[tokio::test]
async fn registering_the_same_again_does_not_run_a_check_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let runs = directory.path().join("runs");
    let config = RuntimeConfig { enable_script_checks: true, ..config(directory.path()) };
    let agent = agent_with(config).await;
    let check = script(&format!("echo x >> {}", runs.display()));
    let count = || std::fs::read_to_string(&runs).unwrap_or_default().lines().count();
    let until = |expected| async move {
        while count() < expected {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    for _ in 0..3 {
        agent.register_service(web(vec![check.clone()])).await.expect("valid");
        until(1).await;
    }
    let sooner = CheckType { interval: GoDuration::secs(1800), ..check };
    agent.register_service(web(vec![sooner])).await.expect("valid");
    until(2).await;
    assert_eq!(count(), 2);
}

#[tokio::test]
async fn updates_of_checks_without_ttl_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    let tcp = CheckType { tcp: "127.0.0.1:1".into(), interval: GoDuration::secs(3600), ..CheckType::default() };
    let check = HealthCheck { check_id: "tcp".into(), name: "tcp".into(), ..HealthCheck::default() };
    agent.register_check(check, tcp, "", Source::Remote).await.expect("valid");
    let update = |id| agent.update_ttl_check(id, CheckStatus::Passing, "").expect_err("not a TTL check");
    assert_eq!(update("tcp").message, "CheckID \"tcp\" does not have associated TTL");
    assert_eq!(update("nope").status, Some(404));
}

#[tokio::test]
async fn a_sidecar_comes_and_goes_with_its_service() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    let mut registration = web(Vec::new());
    registration.service.connect.sidecar_service = Some(Box::new(serde_json::json!({})));
    agent.register_service(registration).await.expect("valid");
    assert_eq!(ids(agent.local().services()), ["web", "web-sidecar-proxy"]);
    assert_eq!(agent.local().service("web-sidecar-proxy").expect("exists").port, 21000);
    let restarted = agent_with(config(directory.path())).await;
    restarted.load_definitions(&restarted.config()).expect("readable");
    restarted.deregister_service("web").await.expect("known");
    assert!(restarted.local().services().is_empty() && restarted.local().checks().is_empty());
}

#[tokio::test]
async fn maintenance_keeps_its_first_reason() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    agent.set_node_maintenance(true, "upgrade", "").await.expect("stored");
    agent.set_node_maintenance(true, "other", "").await.expect("nothing to do");
    assert_eq!(agent.local().check(tribune_types::check::NODE_MAINTENANCE).expect("on").notes, "upgrade");
    agent.set_node_maintenance(false, "", "").await.expect("removed");
    assert!(agent.local().check(tribune_types::check::NODE_MAINTENANCE).is_none());
    assert_eq!(agent.set_service_maintenance("nope", true, "", "").await.expect_err("unknown").status, Some(404));
}

#[tokio::test]
async fn config_overrides_persisted_services_and_reload_drops_removed_ones() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    agent.register_service(web(vec![ttl("old")])).await.expect("valid");
    let mut api_only = web(Vec::new());
    api_only.service.service = "api".into();
    agent.register_service(api_only).await.expect("valid");

    let mut with_files = config(directory.path());
    with_files.services = vec![ServiceDefinition {
        service: NodeService { id: "web".into(), service: "web".into(), port: 81, ..NodeService::default() },
        checks: vec![ttl("")],
        token: String::new(),
    }];
    with_files.checks = vec![CheckDefinitionFile {
        id: "node".into(),
        name: "node".into(),
        check: ttl(""),
        ..CheckDefinitionFile::default()
    }];
    let restarted = agent_with(with_files.clone()).await;
    restarted.load_definitions(&with_files).expect("readable");
    assert_eq!(restarted.local().service("web").expect("exists").port, 81);
    assert_eq!(ids(restarted.inner.persistence.load_services().expect("readable")), ["api"]);
    assert_eq!(ids(restarted.local().checks()), ["node", "old", "service:web"]);

    with_files.services.clear();
    with_files.checks.clear();
    restarted.reload_definitions(&with_files).expect("valid");
    assert_eq!(ids(restarted.local().services()), ["api"], "what the API registered stays");
    assert!(restarted.local().checks().is_empty());
}

#[tokio::test]
async fn services_critical_for_too_long_are_overdue() {
    let directory = tempfile::tempdir().expect("a directory");
    let agent = agent_with(config(directory.path())).await;
    let check = CheckType { deregister_critical_service_after: GoDuration::secs(1), ..ttl("c") };
    agent.register_service(web(vec![check])).await.expect("valid");
    let at = |seconds| Instant::now() + Duration::from_secs(seconds);
    assert!(agent.overdue_services(at(59)).is_empty(), "the minimum is one minute");
    assert_eq!(agent.overdue_services(at(61)), [("web".into(), "c".into(), GoDuration::secs(60))]);
    agent.update_ttl_check("c", CheckStatus::Passing, "").expect("a TTL check");
    assert!(agent.overdue_services(at(3000)).is_empty());
}
