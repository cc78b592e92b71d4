//! Changes every setting that is declared reloadable on a running agent, and checks that the agent
//! uses the new value.

use crate::dns::{encode_query, lookup, lookup_with, recursor};
use crate::support::tls::{CertFiles, TestCa, Tls, Validity};
use crate::support::*;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{RData, Record, RecordType};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tribune::config::{Change, rows};

/// How the test shows that a reload applies a setting.
enum Proof {
    /// The predicate is false with the first configuration and true after reloading with the
    /// second.
    Observed(&'static str, &'static str, fn(&Fixtures) -> bool),
    /// Like `Observed`, on an agent with ACLs enabled.
    ObservedWithAcls(&'static str, &'static str, fn(&Fixtures) -> bool),
    /// The named test covers reloading this setting.
    Test(&'static str),
    /// The setting is swapped atomically together with the named one, whose proof covers both.
    With(&'static str),
}

use Proof::{Observed, ObservedWithAcls, Test, With};

/// An agent recovery token, unknown to the servers.
const RECOVERY: &str = "0d6f31aa-77f5-4c4b-8f3a-1d1c2a3b4c5d";

/// UI metrics configuration with a Prometheus address on which nothing listens.
const METRICS: &str =
    "ui_config { metrics_provider = \"prometheus\" metrics_proxy { base_url = \"http://127.0.0.1:1\" } }";

/// Each reloadable setting with its proof. `$NAME` in a configuration is replaced by a fixture.
const PROOFS: &[(&str, Proof)] = &[
    ("service", Observed("", "service { name = \"one\" }", |w| w.agent.get("/v1/agent/service/one").status == 200)),
    (
        "services",
        Observed("", "services = [{ name = \"two\" }]", |w| w.agent.get("/v1/agent/service/two").status == 200),
    ),
    ("check", Observed("", "check { name = \"one\" ttl = \"1h\" }", |w| w.checks().contains("\"one\""))),
    ("checks", Observed("", "checks = [{ name = \"two\" ttl = \"1h\" }]", |w| w.checks().contains("\"two\""))),
    (
        "watches",
        Observed("", "watches = [{ type = \"key\" key = \"seen\" args = [\"touch\", \"$DIR/seen\"] }]", |w| {
            w.agent.put_ok("/v1/kv/seen", Instant::now().elapsed().as_nanos().to_string());
            w.agent.dir.join("seen").exists()
        }),
    ),
    (
        "ui_config.dashboard_url_templates",
        Observed("", "ui_config { dashboard_url_templates { web = \"https://graphs.example/web\" } }", |w| {
            w.agent.get("/ui/").text().contains("https://graphs.example/web")
        }),
    ),
    (
        "ui_config.metrics_provider",
        Observed("", METRICS, |w| w.agent.get("/ui/").text().contains("&quot;Provider&quot;:&quot;prometheus&quot;")),
    ),
    (
        "ui_config.metrics_provider_files",
        Observed("", "ui_config { metrics_provider = \"own\" metrics_provider_files = [\"$DIR/own.js\"] }", |w| {
            w.agent.get("/ui/assets/compiled-metrics-providers.js").text().contains("let own")
        }),
    ),
    (
        "ui_config.metrics_provider_options_json",
        Observed(
            METRICS,
            "ui_config { metrics_provider = \"prometheus\" metrics_proxy { base_url = \"http://127.0.0.1:1\" } \
             metrics_provider_options_json = \"{\\\"seen\\\": 1}\" }",
            |w| w.agent.get("/ui/").text().contains("&quot;Options&quot;:{&quot;seen&quot;:1}"),
        ),
    ),
    ("ui_config.metrics_proxy.base_url", With("ui_config.metrics_provider")),
    (
        "ui_config.metrics_proxy.path_allowlist",
        Observed(
            METRICS,
            "ui_config { metrics_proxy { base_url = \"http://127.0.0.1:1\" path_allowlist = [\"/seen\"] } }",
            |w| w.agent.get("/v1/internal/ui/metrics-proxy/seen").status == 502,
        ),
    ),
    ("ui_config.metrics_proxy.add_headers", With("ui_config.metrics_proxy.path_allowlist")),
    ("node_meta", Observed("", "node_meta { shelf = \"4\" }", |w| Fixtures::has_meta(&w.agent, "shelf", "4"))),
    (
        "discard_check_output",
        Observed(
            "check { id = \"out\" name = \"out\" ttl = \"1h\" }",
            "check { id = \"out\" name = \"out\" ttl = \"1h\" } discard_check_output = true",
            |w| {
                w.agent.put_ok("/v1/agent/check/pass/out?note=written", "");
                !w.checks().contains("written")
            },
        ),
    ),
    (
        "log_level",
        Observed("", "log_level = \"err\"", |w| {
            let before = w.agent.log().matches("Request finished").count();
            w.agent.get("/v1/status/leader");
            w.agent.get("/v1/status/leader");
            w.agent.log().matches("Request finished").count() == before
        }),
    ),
    (
        "telemetry.prefix_filter",
        Observed("", "telemetry { prefix_filter = [\"-consul.raft.apply\"] }", |w| {
            let before = w.metric_value("consul_raft_apply ");
            w.agent.put_ok("/v1/kv/counted", "");
            w.metric_value("consul_raft_apply ") == before
        }),
    ),
    (
        "raft_snapshot_interval",
        Observed(
            "raft_snapshot_threshold = 1",
            "raft_snapshot_threshold = 1 raft_snapshot_interval = \"50ms\"",
            Fixtures::takes_snapshots,
        ),
    ),
    (
        "raft_snapshot_threshold",
        Observed(
            "raft_snapshot_interval = \"50ms\"",
            "raft_snapshot_threshold = 1 raft_snapshot_interval = \"50ms\"",
            Fixtures::takes_snapshots,
        ),
    ),
    ("raft_trailing_logs", With("raft_snapshot_threshold")),
    ("recursors", Observed("", "recursors = [\"$ONE\"]", |w| w.recursor_used() == Some(1))),
    (
        "dns_config.recursor_strategy",
        Observed(
            "recursors = [\"$ONE\", \"$TWO\"]",
            "recursors = [\"$ONE\", \"$TWO\"] dns_config { recursor_strategy = \"random\" }",
            |w| (0..20).any(|_| w.recursor_used() == Some(2)),
        ),
    ),
    (
        "dns_config.recursor_timeout",
        Observed(
            "recursors = [\"$SILENT\", \"$ONE\"]",
            "recursors = [\"$SILENT\", \"$ONE\"] dns_config { recursor_timeout = \"50ms\" }",
            |w| {
                let start = Instant::now();
                w.recursor_used() == Some(1) && start.elapsed() < Duration::from_millis(1500)
            },
        ),
    ),
    ("dns_config.node_ttl", Observed("", "dns_config { node_ttl = \"7s\" }", |w| w.ttl("n1.node.consul.") == 7)),
    (
        "dns_config.service_ttl",
        Observed("", "dns_config { service_ttl { web = \"9s\" } }", |w| w.ttl("web.service.consul.") == 9),
    ),
    ("dns_config.only_passing", Observed("", "dns_config { only_passing = true }", |w| w.instances(Some(4096)) == 4)),
    ("dns_config.a_record_limit", Observed("", "dns_config { a_record_limit = 2 }", |w| w.instances(Some(4096)) == 2)),
    ("dns_config.udp_answer_limit", Observed("", "dns_config { udp_answer_limit = 1 }", |w| w.instances(None) == 1)),
    (
        "dns_config.enable_truncate",
        Observed("", "dns_config { enable_truncate = true }", |w| {
            lookup_with(&w.agent, "web.service.consul.", RecordType::A, None).metadata.truncation
        }),
    ),
    (
        "dns_config.disable_compression",
        Observed("", "dns_config { disable_compression = true }", |w| {
            let response =
                w.agent.dns_udp(&encode_query("web.service.consul.", RecordType::A, Some(4096))).expect("a response");
            // A byte of 0xc0 starts a compression pointer.
            !response[12..].contains(&0xc0)
        }),
    ),
    (
        "dns_config.enable_additional_node_meta_txt",
        Observed("", "dns_config { enable_additional_node_meta_txt = false }", |w| {
            lookup(&w.agent, "node1.node.consul.", RecordType::A)
                .additionals
                .iter()
                .all(|record| record.record_type() != RecordType::TXT)
        }),
    ),
    ("dns_config.soa.refresh", Observed("", "dns_config { soa { refresh = 11 } }", |w| w.soa().refresh == 11)),
    ("dns_config.soa.retry", Observed("", "dns_config { soa { retry = 12 } }", |w| w.soa().retry == 12)),
    ("dns_config.soa.expire", Observed("", "dns_config { soa { expire = 13 } }", |w| w.soa().expire == 13)),
    ("dns_config.soa.min_ttl", Observed("", "dns_config { soa { min_ttl = 14 } }", |w| w.soa().minimum == 14)),
    ("dns_config.use_cache", Observed("", "dns_config { use_cache = true }", |w| w.cache_fetches(1) == 1)),
    (
        "dns_config.cache_max_age",
        Observed("dns_config { use_cache = true }", "dns_config { use_cache = true cache_max_age = \"1ms\" }", |w| {
            w.cache_fetches(2) == 2
        }),
    ),
    ("connect.run_sidecars", Test("reload_starts_and_stops_sidecars")),
    ("connect.allowed_proxy_dirs", Test("api_registrations_use_sockets_below_the_allowed_directories_only")),
    ("dns_config.allow_stale", Test("dns_without_a_leader_follows_allow_stale_and_max_stale")),
    ("dns_config.max_stale", Test("dns_without_a_leader_follows_allow_stale_and_max_stale")),
    ("cache.entry_fetch_rate", Observed("", "cache { entry_fetch_rate = 0.001 }", |w| !w.cache_follows())),
    ("cache.entry_fetch_max_burst", With("cache.entry_fetch_rate")),
    ("limits.http_max_conns_per_client", Test("connections_over_the_limit_get_429_and_are_counted")),
    ("limits.request_limits.mode", Test("server_rejects_requests_over_its_rate_limits")),
    ("limits.request_limits.read_rate", Test("server_rejects_requests_over_its_rate_limits")),
    ("limits.request_limits.write_rate", Test("server_rejects_requests_over_its_rate_limits")),
    ("limits.rpc_client_timeout", Test("rpc_to_an_unresponsive_server_hits_the_client_timeout")),
    ("limits.rpc_rate", Test("client_agent_relays_server_rate_limits_and_has_its_own")),
    ("limits.rpc_max_burst", Test("client_agent_relays_server_rate_limits_and_has_its_own")),
    ("limits.rpc_max_conns_per_client", Test("rpc_connections_are_limited_per_client_address")),
    ("audit.enabled", Observed("audit { $SINK_A }", "audit { enabled = true $SINK_A }", |w| w.is_audited("a", "PUT"))),
    (
        "audit.sink",
        Observed("audit { enabled = true $SINK_A }", "audit { enabled = true $SINK_A $SINK_B }", |w| {
            w.is_audited("b", "PUT")
        }),
    ),
    (
        "audit.include_reads",
        Observed("audit { enabled = true $SINK_A }", "audit { enabled = true include_reads = true $SINK_A }", |w| {
            w.is_audited("a", "GET")
        }),
    ),
    ("audit.rpc_enabled", Test("rpc_calls_are_audited_unless_disabled")),
    (
        "acl.tokens.default",
        ObservedWithAcls("", "acl { tokens { default = \"$MANAGEMENT\" } }", |w| {
            w.acl_agent.send_as("", "GET", "/v1/acl/tokens", "").status == 200
        }),
    ),
    (
        "acl.tokens.agent_recovery",
        ObservedWithAcls("", "acl { tokens { agent_recovery = \"$RECOVERY\" } }", |w| {
            w.acl_agent.send_as(RECOVERY, "GET", "/v1/agent/self", "").status == 200
        }),
    ),
    (
        "acl.tokens.agent",
        ObservedWithAcls(
            "acl { tokens { agent = \"$RECOVERY\" } } node_meta { shelf = \"5\" }",
            "node_meta { shelf = \"5\" }",
            |w| Fixtures::has_meta(&w.acl_agent, "shelf", "5"),
        ),
    ),
    (
        "acl.tokens.config_file_service_registration",
        ObservedWithAcls(
            "service { name = \"own\" }",
            "service { name = \"own\" } acl { tokens { config_file_service_registration = \"$MANAGEMENT\" } }",
            |w| w.acl_agent.get("/v1/catalog/service/own").text().contains("\"own\""),
        ),
    ),
    (
        "acl.tokens.dns",
        ObservedWithAcls("", "acl { tokens { dns = \"$MANAGEMENT\" } }", |w| {
            lookup(&w.acl_agent, "consul.service.consul.", RecordType::A).metadata.response_code
                == ResponseCode::NoError
        }),
    ),
    ("acl.tokens.replication", With("acl.tokens.agent")),
    (
        "enable_agent_tls_for_checks",
        Observed(
            "$OWN_CHECK server_name = \"agent.test\"",
            "$OWN_CHECK server_name = \"agent.test\" enable_agent_tls_for_checks = true",
            Fixtures::trusts_itself,
        ),
    ),
    (
        "server_name",
        Observed(
            "$OWN_CHECK enable_agent_tls_for_checks = true",
            "$OWN_CHECK server_name = \"agent.test\" enable_agent_tls_for_checks = true",
            Fixtures::trusts_itself,
        ),
    ),
    ("tls.https.cert_file", Observed("", "tls { https { $OTHER_CERTIFICATE } }", Fixtures::shows_other_certificate)),
    ("tls.https.key_file", With("tls.https.cert_file")),
    (
        "tls.https.verify_incoming",
        Observed("", "tls { https { verify_incoming = true } }", |w| !w.accepts_client(None)),
    ),
    (
        "tls.https.ca_file",
        Observed(
            "tls { https { verify_incoming = true ca_file = \"$OTHER_CA\" } }",
            "tls { https { verify_incoming = true } }",
            |w| w.accepts_client(Some(&w.files)),
        ),
    ),
    ("tls.https.ca_path", With("tls.https.ca_file")),
    ("tls.https.tls_min_version", Test("tls_versions_below_the_minimum_are_rejected")),
    ("tls.https.tls_cipher_suites", Test("tls_versions_below_the_minimum_are_rejected")),
    (
        "tls.defaults.cert_file",
        Observed("", "tls { defaults { $OTHER_CERTIFICATE } }", Fixtures::shows_other_certificate),
    ),
    ("tls.defaults.key_file", With("tls.defaults.cert_file")),
    (
        "tls.defaults.verify_incoming",
        Observed("", "tls { defaults { verify_incoming = true } }", |w| !w.accepts_client(None)),
    ),
    (
        "tls.defaults.ca_file",
        Observed(
            "tls { defaults { verify_incoming = true ca_file = \"$OTHER_CA\" } }",
            "tls { defaults { verify_incoming = true } }",
            |w| w.accepts_client(Some(&w.files)),
        ),
    ),
    ("tls.defaults.ca_path", With("tls.defaults.ca_file")),
    ("tls.defaults.tls_min_version", With("tls.defaults.cert_file")),
    ("tls.defaults.tls_cipher_suites", With("tls.defaults.cert_file")),
    ("tls.defaults.verify_outgoing", Test("security_can_be_enabled_on_a_running_cluster_under_traffic")),
    ("tls.defaults.verify_server_hostname", Test("security_can_be_enabled_on_a_running_cluster_under_traffic")),
    ("tls.grpc.cert_file", Test("grpc_certificate_can_be_added_by_reload")),
    ("tls.grpc.ca_file", With("tls.grpc.cert_file")),
    ("tls.grpc.ca_path", With("tls.grpc.cert_file")),
    ("tls.grpc.key_file", With("tls.grpc.cert_file")),
    ("tls.grpc.tls_cipher_suites", With("tls.grpc.cert_file")),
    ("tls.grpc.tls_min_version", With("tls.grpc.cert_file")),
    ("tls.grpc.use_auto_cert", With("tls.grpc.cert_file")),
    ("tls.grpc.verify_incoming", With("tls.grpc.cert_file")),
    ("tls.internal_rpc.verify_incoming", Test("security_can_be_enabled_on_a_running_cluster_under_traffic")),
    ("tls.internal_rpc.verify_outgoing", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.verify_server_hostname", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.ca_file", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.ca_path", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.cert_file", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.key_file", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.tls_min_version", With("tls.internal_rpc.verify_incoming")),
    ("tls.internal_rpc.tls_cipher_suites", With("tls.internal_rpc.verify_incoming")),
];

/// The agents under test, and the values that configurations refer to.
struct Fixtures {
    agent: TestAgent,
    acl_agent: TestAgent,
    ca: TestCa,
    files: CertFiles,
    other: CertFiles,
    /// Substitutions for `$NAME`.
    substitutions: Vec<(&'static str, String)>,
}

/// Starts a recursor that resolves every name to `192.0.2.<last>`.
fn fixed_recursor(last: u8) -> String {
    recursor(move |name, _, message| {
        message.add_answer(Record::from_rdata(name.clone(), 60, RData::A(A::new(192, 0, 2, last))));
    })
}

impl Fixtures {
    fn new() -> Fixtures {
        let (ca, other_ca) = (TestCa::new("one"), TestCa::new("other"));
        let names = ["agent.test", "server.dc1.consul"];
        let (files, other) = (ca.issue("agent", &names, Validity::Valid), ca.issue("other", &names, Validity::Valid));
        let certificate = |files: &CertFiles| format!("cert_file = {:?} key_file = {:?}", files.cert, files.key);
        let tls = format!("tls {{ defaults {{ ca_file = {:?} {} }} }}", ca.file(), certificate(&files));
        let mut agent = dev().file("base.hcl", &format!("ports {{ https = 8501 }} {tls}")).no_wait().start();
        // A `-log-level` flag would override the file.
        agent.edit_args(|args| args.retain(|arg| !arg.starts_with("-log-level")));
        agent.restart();
        let acl_agent = dev().acl().start();
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket");
        std::fs::write(agent.dir.join("own.js"), "let own;").expect("written");
        let dir = agent.dir.display().to_string();
        let sink = |name: &str| format!("sink {name:?} {{ type = \"file\" path = \"{dir}/{name}.json\" }}");
        let check = format!(
            "check {{ id = \"own\" name = \"own\" http = \"https://{}:8501/v1/status/leader\" interval = \"50ms\" }}",
            agent.address
        );
        let substitutions = vec![
            ("$ONE", fixed_recursor(1)),
            ("$TWO", fixed_recursor(2)),
            ("$SILENT", silent.local_addr().expect("an address").to_string()),
            ("$SINK_A", sink("a")),
            ("$SINK_B", sink("b")),
            ("$OWN_CHECK", check),
            ("$OTHER_CERTIFICATE", certificate(&other)),
            ("$OTHER_CA", other_ca.file()),
            ("$MANAGEMENT", MANAGEMENT.to_owned()),
            ("$RECOVERY", RECOVERY.to_owned()),
            ("$DIR", dir),
        ];
        // Keep the socket and the CA's files until the test process ends.
        std::mem::forget((silent, other_ca));
        let fixtures = Fixtures { agent, acl_agent, ca, files, other, substitutions };
        for number in 1..=5 {
            let status = if number == 5 { "warning" } else { "passing" };
            let body = format!(
                r#"{{"Node":"n{number}","Address":"10.0.0.{number}","Service":{{"Service":"web"}},"Check":{{"Name":"c","Status":"{status}"}}}}"#
            );
            fixtures.agent.put_ok("/v1/catalog/register", body);
        }
        fixtures
    }

    /// Reloads an agent with this configuration in addition to its base one.
    fn reload(&self, agent: &TestAgent, config: &str) {
        let config = self.substitutions.iter().fold(config.to_owned(), |text, (name, value)| text.replace(name, value));
        agent.write_config("change.hcl", &config);
        let response = agent.put("/v1/agent/reload", "");
        assert_eq!(response.status, 200, "{config}: {}", response.text());
    }

    /// Checks that reloading from `before` to `after` flips the predicate, and describes the
    /// failure if not.
    fn prove(
        &self,
        agent: &TestAgent,
        before: &str,
        after: &str,
        is_applied: fn(&Fixtures) -> bool,
    ) -> Option<&'static str> {
        let becomes = |expected: bool| {
            let start = Instant::now();
            while is_applied(self) != expected {
                if start.elapsed() > WAIT_TIMEOUT {
                    return false;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            true
        };
        self.reload(agent, before);
        if !becomes(false) {
            return Some("shows no difference");
        }
        self.reload(agent, after);
        (!becomes(true)).then_some("is not applied")
    }

    fn checks(&self) -> String {
        self.agent.get("/v1/agent/checks").text()
    }

    /// Returns whether the catalog has this metadata for the agent's node.
    fn has_meta(agent: &TestAgent, name: &str, value: &str) -> bool {
        agent.get("/v1/catalog/node/node1").json()["Node"]["Meta"][name] == value
    }

    /// Returns the value of a Prometheus series, or 0 if it is missing.
    fn metric_value(&self, series: &str) -> u64 {
        let text = self.agent.get("/v1/agent/metrics?format=prometheus").text();
        let value = text.lines().find_map(|line| line.strip_prefix(series));
        value.map_or(0, |value| value.parse::<f64>().expect("a number") as u64)
    }

    /// Returns whether a write is included in a Raft snapshot shortly afterwards.
    fn takes_snapshots(&self) -> bool {
        let raft = |name: &str| {
            let agent_self = self.agent.get("/v1/agent/self").json();
            agent_self["Stats"]["raft"][name].as_str().expect("a Raft stat").parse::<u64>().expect("a number")
        };
        self.agent.put_ok("/v1/kv/snapshot", "");
        let written = raft("applied_index");
        std::thread::sleep(Duration::from_millis(300));
        raft("last_snapshot_index") >= written
    }

    /// Resolves an external name and returns the number of the recursor that responded.
    fn recursor_used(&self) -> Option<u8> {
        match lookup(&self.agent, "www.example.org.", RecordType::A).answers.first()?.data {
            RData::A(address) => Some(address.octets()[3]),
            _ => None,
        }
    }

    fn ttl(&self, name: &str) -> u32 {
        lookup(&self.agent, name, RecordType::A).answers[0].ttl
    }

    fn instances(&self, edns: Option<u16>) -> usize {
        lookup_with(&self.agent, "web.service.consul.", RecordType::A, edns).answers.len()
    }

    fn soa(&self) -> SOA {
        let response: Message = lookup(&self.agent, "missing.service.consul.", RecordType::A);
        match &response.authorities[0].data {
            RData::SOA(soa) => soa.clone(),
            other => panic!("no SOA: {other:?}"),
        }
    }

    /// Looks up a new prepared query `times` times and returns the number of cache fetches.
    fn cache_fetches(&self, times: usize) -> u64 {
        let name = format!("x{:x}", rand::random::<u32>());
        self.agent.send("POST", "/v1/query", format!(r#"{{"Name":"{name}","Service":{{"Service":"web"}}}}"#));
        let name = format!("{name}.query.consul.");
        let before = self.metric_value("consul_cache_fetch_success ");
        for _ in 0..times {
            lookup(&self.agent, &name, RecordType::A);
            std::thread::sleep(Duration::from_millis(20));
        }
        self.metric_value("consul_cache_fetch_success ") - before
    }

    /// Returns whether a cached response follows three changes within five seconds.
    fn cache_follows(&self) -> bool {
        let name = format!("x{:x}", rand::random::<u32>());
        let start = Instant::now();
        (1..=4).all(|port| {
            let service =
                format!(r#"{{"Node":"n1","Address":"10.0.0.1","Service":{{"Service":"{name}","Port":{port}}}}}"#);
            self.agent.put_ok("/v1/catalog/register", service);
            loop {
                let response = self.agent.get(&format!("/v1/health/service/{name}?cached")).json();
                if response[0]["Service"]["Port"] == port {
                    return true;
                }
                if start.elapsed() > Duration::from_secs(5) {
                    return false;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        })
    }

    /// Returns whether a request with this method is written to the audit sink.
    fn is_audited(&self, sink: &str, method: &str) -> bool {
        let path = self.agent.dir.join(format!("{sink}.json"));
        let length = || std::fs::metadata(&path).map_or(0, |file| file.len());
        let before = length();
        self.agent.send(method, "/v1/kv/audited", "");
        length() > before
    }

    /// Returns whether the check of the agent's own HTTPS port passes.
    fn trusts_itself(&self) -> bool {
        self.agent.get("/v1/agent/checks").json()["own"]["Status"] == "passing"
    }

    fn https(&self, identity: Option<&CertFiles>) -> std::io::Result<Tls> {
        Tls::connect(&self.ca.client(identity), &format!("{}:8501", self.agent.address), "agent.test", &[])
    }

    fn accepts_client(&self, identity: Option<&CertFiles>) -> bool {
        self.https(identity)
            .and_then(|mut tls| tls.get("/v1/status/leader"))
            .is_ok_and(|response| response.status == 200)
    }

    fn shows_other_certificate(&self) -> bool {
        self.https(None).expect("a handshake").server_certificate() == self.other.der()
    }
}

#[test]
fn reload_applies_every_setting_declared_reloadable() {
    let reloadable: BTreeSet<String> =
        rows().into_iter().filter(|row| row.key.change == Change::Reload).map(|row| row.path).collect();
    let proven: BTreeSet<String> = PROOFS.iter().map(|(key, _)| (*key).to_owned()).collect();
    assert_eq!(reloadable, proven, "every reloadable setting needs a proof");
    let tests = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it")).expect("a directory").flatten();
    let tests: String = tests.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
    let proof_of = |setting: &str| PROOFS.iter().find(|(key, _)| *key == setting).map(|(_, proof)| proof);
    let fixtures = Fixtures::new();
    let wrong = PROOFS.iter().filter_map(|(key, proof)| {
        let wrong = match proof {
            Observed(before, after, is_applied) => fixtures.prove(&fixtures.agent, before, after, *is_applied),
            ObservedWithAcls(before, after, is_applied) => {
                fixtures.prove(&fixtures.acl_agent, before, after, *is_applied)
            }
            Test(name) => (!tests.contains(&format!("fn {name}()"))).then_some("has no such test"),
            With(other) => proof_of(other)
                .is_none_or(|proof| matches!(proof, With(_)))
                .then_some("refers to a setting without its own proof"),
        };
        wrong.map(|wrong| format!("{key} {wrong}"))
    });
    assert_eq!(wrong.collect::<Vec<String>>(), [""; 0]);
}

#[test]
fn settings_that_need_a_restart_are_logged_on_reload() {
    let agent = dev().start();
    let restart_warnings =
        || agent.log().lines().filter(|line| line.contains("needs a restart: ")).map(str::to_owned).collect::<Vec<_>>();
    agent.write_config("change.hcl", "log_level = \"warn\" dns_config { node_ttl = \"1s\" }");
    agent.cli_ok(&["reload"]);
    assert!(restart_warnings().is_empty(), "{:?}", restart_warnings());
    agent.write_config(
        "change.hcl",
        "max_query_time = \"5s\" ports { serf_wan = 8402 } dns_config { node_ttl = \"2s\" }",
    );
    agent.cli_ok(&["reload"]);
    let lines = restart_warnings();
    assert!(lines.len() == 1 && lines[0].ends_with("needs a restart: ports.serf_wan, max_query_time"), "{lines:?}");
    assert_eq!(
        agent.get("/v1/agent/self").json()["DebugConfig"]["MaxQueryTime"],
        "10m0s",
        "the API shows the value in effect"
    );
}
