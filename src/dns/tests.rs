//! Tests of name resolution against an in-memory catalog.

use super::resolve::{Outcome, Query, resolve_query};
use super::source::is_subdomain;
use super::{Endpoints, LookupScope, Settings, Source, records};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_messages::prepared_query::PreparedQueryExecuteResponse;
use tribune_messages::requests::IndexedCheckServiceNodes;
use tribune_types::prepared_query::QueryDns;
use tribune_types::{CheckServiceNode, Error, HealthCheck, Node, NodeService, Result};

/// An in-memory catalog.
#[derive(Clone, Default)]
struct FakeCatalog {
    settings: Arc<Settings>,
    rows: Arc<Vec<CheckServiceNode>>,
}

impl Source for FakeCatalog {
    fn settings(&self) -> Arc<Settings> {
        self.settings.clone()
    }

    async fn service(
        &self,
        scope: LookupScope<'_>,
        name: &str,
        tag: Option<&str>,
        _: Endpoints,
    ) -> Result<Arc<IndexedCheckServiceNodes>> {
        if scope.peer.is_empty() && scope.datacenter != "dc1" {
            return Err(Error::unknown_datacenter());
        }
        let tagged = |row: &CheckServiceNode| {
            let tags = row.service.tags.iter().flatten();
            tag.is_none_or(|tag| tags.map(|value| value.to_lowercase()).any(|value| value == tag))
        };
        let is_match = |row: &&CheckServiceNode| row.service.service == name && row.service.peer_name == scope.peer;
        let nodes = self.rows.iter().filter(|row| is_match(row) && tagged(row)).cloned().collect();
        Ok(Arc::new(IndexedCheckServiceNodes { nodes, ..Default::default() }))
    }

    async fn virtual_ip(&self, _: &str, name: &str) -> Result<Option<IpAddr>> {
        match name {
            "secret" => Err(Error::denied("")),
            name => Ok((name == "web").then(|| IpAddr::from([240, 0, 0, 1]))),
        }
    }

    async fn query(
        &self,
        datacenter: &str,
        name: &str,
        client: IpAddr,
    ) -> Result<Option<PreparedQueryExecuteResponse>> {
        let service = match name {
            "pq" => "web",
            "here" if client.to_string() == "10.7.7.0" => "six",
            "empty" | "here" => "nope",
            _ => return Ok(None),
        };
        let found = self.service(datacenter.into(), service, None, Endpoints::Plain).await?;
        let dns = QueryDns { ttl: "10s".into() };
        Ok(Some(PreparedQueryExecuteResponse { nodes: found.nodes.clone(), dns, ..Default::default() }))
    }

    async fn node(&self, scope: LookupScope<'_>, name: &str) -> Result<Option<Arc<Node>>> {
        let mut nodes = self.rows.iter().map(|row| &row.node).filter(|node| node.peer_name == scope.peer);
        Ok(nodes.find(|node| node.node.eq_ignore_ascii_case(name)).cloned())
    }

    async fn has_nodes_below(&self, _: &str, name: &str) -> Result<bool> {
        Ok(self.rows.iter().any(|row| is_subdomain(&row.node.node, name)))
    }

    async fn has_queries_below(&self, _: &str, name: &str) -> Result<bool> {
        Ok(is_subdomain("my.pq", name))
    }

    async fn node_by_address(&self, address: IpAddr) -> Result<Option<Arc<Node>>> {
        Ok(self.rows.iter().find(|row| row.node.address.parse() == Ok(address)).map(|row| row.node.clone()))
    }

    async fn service_by_address(&self, address: IpAddr) -> Result<Option<(String, String)>> {
        let row = self.rows.iter().find(|row| row.service.address.parse() == Ok(address));
        Ok(row.map(|row| (row.service.service.clone(), row.node.datacenter.clone())))
    }
}

/// Name, type, response code, answers, and the authority and additional record counts.
type Case = (&'static str, RecordType, ResponseCode, &'static [&'static str], usize, usize);

/// Node, node address, service, service address, port, tag, and status of the only check.
type Row = (&'static str, &'static str, &'static str, &'static str, i64, &'static str, &'static str);

const ROWS: &[Row] = &[
    ("vm", "127.0.0.1", "web", "", 8081, "v1", "passing"),
    ("vm", "127.0.0.1", "web", "10.1.2.3", 8080, "Primary", "passing"),
    ("vm", "127.0.0.1", "web", "10.9.9.9", 8082, "v1", "critical"),
    ("vm", "127.0.0.1", "six", "2001:db8::5", 443, "", "passing"),
    ("vm", "127.0.0.1", "ext", "www.example.com", 443, "", "passing"),
    ("vm", "127.0.0.1", "chain", "web.service.consul", 443, "", "passing"),
    ("vm", "127.0.0.1", "loop", "pool.service.consul", 443, "", "passing"),
    ("vm", "127.0.0.1", "pool", "loop.service.consul", 443, "", "passing"),
    ("vm", "127.0.0.1", "warm", "10.9.9.8", 1, "", "warning"),
    ("vm", "127.0.0.1", "consul", "", 8300, "", "passing"),
    ("name.with.dots", "10.0.0.9", "dotted", "", 80, "", "passing"),
];

fn fake_catalog() -> FakeCatalog {
    let rows = ROWS.iter().enumerate().map(|(number, (node, address, name, service_address, port, tag, status))| {
        let node = Node {
            node: (*node).into(),
            address: (*address).into(),
            datacenter: "dc1".into(),
            meta: Some(BTreeMap::from([("k".to_owned(), "v".to_owned())])),
            ..Node::default()
        };
        let service = NodeService {
            id: format!("{name}-{number}"),
            service: (*name).into(),
            address: (*service_address).into(),
            port: *port,
            tags: Some(vec![(*tag).into()]),
            ..NodeService::default()
        };
        let check = HealthCheck { status: (*status).into(), ..HealthCheck::default() };
        CheckServiceNode { node: Arc::new(node), service: Arc::new(service), checks: vec![Arc::new(check)] }
    });
    let mut settings = Settings { domain: "consul".into(), datacenter: "dc1".into(), ..Settings::default() };
    settings.dns.enable_additional_node_meta_txt = true;
    FakeCatalog { settings: Arc::new(settings), rows: Arc::new(rows.collect()) }
}

/// Returns the response code, the sorted answers, and the authority and additional record counts.
async fn lookup(source: &FakeCatalog, text: &str, kind: RecordType) -> (ResponseCode, Vec<String>, usize, usize) {
    let name = records::name(text).expect("a name");
    let client = IpAddr::from([10, 7, 7, 0]);
    let query = Query { name, text: text.to_owned(), kind, edns: true, client };
    match resolve_query(source, &source.settings(), &query).await {
        Outcome::Answer(reply) => {
            let mut answers: Vec<String> = reply.answers.iter().map(|record| record.data.to_string()).collect();
            answers.sort();
            (reply.code, answers, reply.authorities.len(), reply.additionals.len())
        }
        Outcome::Refused => (ResponseCode::Refused, Vec::new(), 0, 0),
        Outcome::NotImplemented => (ResponseCode::NotImp, Vec::new(), 0, 0),
        Outcome::Recurse { .. } => (ResponseCode::NoError, vec!["recurse".into()], 0, 0),
    }
}

#[tokio::test]
async fn every_name_form_resolves() {
    use RecordType::{A, AAAA, ANY, AXFR, MX, NS, PTR, SOA, SRV, TXT};
    let (ok, nx) = (ResponseCode::NoError, ResponseCode::NXDomain);
    let cases: &[Case] = &[
        ("web.service.consul", A, ok, &["10.1.2.3", "127.0.0.1"], 0, 0),
        ("web.service.dc1.consul", ANY, ok, &["10.1.2.3", "127.0.0.1"], 0, 0),
        ("WEB.Service.Consul", A, ok, &["10.1.2.3", "127.0.0.1"], 0, 0),
        ("primary.web.service.consul", A, ok, &["10.1.2.3"], 0, 0),
        ("web.service.consul", SRV, ok, &["1 1 8080 0a010203.addr.dc1.consul.", "1 1 8081 vm.node.dc1.consul."], 0, 4),
        ("_web._v1.service.consul", SRV, ok, &["1 1 8081 vm.node.dc1.consul."], 0, 2),
        ("_web._tcp", SRV, ResponseCode::Refused, &[], 0, 0),
        ("web.service.consul", AAAA, ok, &[], 1, 0),
        ("web.service.consul", MX, ok, &[], 1, 0),
        ("six.service.consul", AAAA, ok, &["2001:db8::5"], 0, 0),
        ("ext.service.consul", A, ok, &["www.example.com."], 0, 0),
        ("ext.service.consul", SRV, ok, &["1 1 443 www.example.com."], 0, 1),
        ("chain.service.consul", A, ok, &["10.1.2.3", "127.0.0.1", "web.service.consul."], 0, 0),
        ("warm.service.consul", A, ok, &["10.9.9.8"], 0, 0),
        ("nope.service.consul", A, nx, &[], 1, 0),
        ("web.service.dc9.consul", A, nx, &[], 1, 0),
        ("vm.node.consul", A, ok, &["127.0.0.1"], 0, 1),
        ("vm.node.consul", TXT, ok, &["k=v"], 0, 0),
        ("vm.node.consul", ANY, ok, &["127.0.0.1", "k=v"], 0, 0),
        ("vm.node.consul", AAAA, ok, &[], 1, 1),
        ("vm.node.consul", SRV, ok, &[], 1, 0),
        ("name.with.dots.node.consul", A, ok, &["10.0.0.9"], 0, 1),
        ("nope.node.consul", A, nx, &[], 1, 0),
        ("0a010203.addr.dc1.consul", A, ok, &["10.1.2.3"], 0, 0),
        ("0a010203.addr.consul", AAAA, ok, &[], 1, 1),
        ("0a0102.addr.consul", A, nx, &[], 1, 0),
        ("3.2.1.10.in-addr.arpa", PTR, ok, &["web.service.dc1.consul."], 0, 0),
        ("1.0.0.127.in-addr.arpa", PTR, ok, &["vm.node.dc1.consul."], 0, 0),
        ("9.9.9.9.in-addr.arpa", PTR, nx, &[], 1, 0),
        ("consul", NS, ok, &["vm.node.dc1.consul."], 0, 1),
        ("web.virtual.consul", A, ok, &["240.0.0.1"], 0, 0),
        ("web.virtual.consul", AAAA, ok, &[], 1, 0),
        ("web.virtual.consul", TXT, ok, &[], 1, 0),
        ("nope.virtual.consul", A, ok, &[], 1, 0),
        ("secret.virtual.consul", A, ok, &[], 1, 0),
        ("any.query.consul", A, nx, &[], 1, 0),
        ("empty.query.consul", A, nx, &[], 1, 0),
        ("pq.query.dc9.consul", A, nx, &[], 1, 0),
        ("pq.query.consul", A, ok, &["10.1.2.3", "10.9.9.9", "127.0.0.1"], 0, 0),
        ("_pq._tcp.query.dc1.consul", MX, ok, &[], 1, 0),
        ("here.query.consul", AAAA, ok, &["2001:db8::5"], 0, 0),
        ("consul", AXFR, ResponseCode::NotImp, &[], 0, 0),
        ("example.org", A, ResponseCode::Refused, &[], 0, 0),
    ];
    let source = fake_catalog();
    for (name, kind, code, answers, authorities, additionals) in cases {
        let got = lookup(&source, name, *kind).await;
        let answers: Vec<String> = answers.iter().map(|text| (*text).to_owned()).collect();
        assert_eq!(got, (*code, answers, *authorities, *additionals), "{name} {kind}");
    }
    let (code, answers, servers, glue) = lookup(&source, "consul", SOA).await;
    assert_eq!((code, answers.len(), servers, glue), (ok, 1, 1, 1));
}

#[tokio::test]
async fn peered_services_resolve_under_peer_names() {
    use RecordType::{A, SRV};
    let mut source = fake_catalog();
    let mut row = source.rows[0].clone();
    let owned = |text: &str| text.to_owned();
    (Arc::make_mut(&mut row.node).peer_name, Arc::make_mut(&mut row.service).peer_name) =
        (owned("west"), owned("west"));
    Arc::make_mut(&mut row.node).address = owned("10.2.0.1");
    source.rows = Arc::new(source.rows.iter().cloned().chain([row]).collect());
    let (ok, nx) = (ResponseCode::NoError, ResponseCode::NXDomain);
    let cases: &[Case] = &[
        ("web.service.west.peer.consul", A, ok, &["10.2.0.1"], 0, 0),
        ("web.service.west.peer.consul", SRV, ok, &["1 1 8081 vm.node.west.peer.consul."], 0, 2),
        ("vm.node.west.peer.consul", A, ok, &["10.2.0.1"], 0, 1),
        ("web.virtual.west.peer.consul", A, ok, &["240.0.0.1"], 0, 0),
        ("service.west.peer.consul", A, ok, &[], 1, 0),
        ("west.peer.consul", A, ok, &[], 1, 0),
        ("peer.consul", A, ok, &[], 1, 0),
        ("six.service.west.peer.consul", A, nx, &[], 1, 0),
        ("web.service.east.peer.consul", A, nx, &[], 1, 0),
        ("web.service.consul", A, ok, &["10.1.2.3", "127.0.0.1"], 0, 0),
    ];
    for (name, kind, code, answers, authorities, additionals) in cases {
        let answers: Vec<String> = answers.iter().map(|text| owned(text)).collect();
        assert_eq!(lookup(&source, name, *kind).await, (*code, answers, *authorities, *additionals), "{name} {kind}");
    }
}

/// Resolvers that use QNAME minimization query each parent name with various types (RFC 9156), and
/// apply NXDOMAIN to the whole subtree (RFC 8020).
#[tokio::test]
async fn empty_non_terminals_are_not_nxdomain() {
    use RecordType::{A, AAAA, DS, NS, SOA, TXT};
    let mut source = fake_catalog();
    let mut rows = source.rows.to_vec();
    Arc::make_mut(&mut rows[0].service).tags = Some(vec!["v1.2".into()]);
    source.rows = Arc::new(rows);
    let existing = [
        "web.service.consul",
        "v1.2.web.service.dc1.consul",
        "web.service.dc1.dc.consul",
        "_web._tcp.service.consul",
        "_web._tcp.consul",
        "name.with.dots.node.consul",
        "vm.node.dc1.consul",
        "0a010203.addr.dc1.consul",
        "web.connect.consul",
        "web.virtual.consul",
        "pq.query.consul",
        "_pq._tcp.query.consul",
        "3.2.1.10.in-addr.arpa",
        "5.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa",
    ];
    for name in existing {
        for (at, _) in name.match_indices('.').chain([(name.len(), "")]) {
            let parent = if at == name.len() { name } else { &name[at + 1..] };
            for kind in [A, AAAA, NS, DS, SOA, TXT] {
                let (code, answers, authorities, _) = lookup(&source, parent, kind).await;
                assert_eq!(code, ResponseCode::NoError, "{parent} {kind}");
                assert!(!answers.is_empty() || authorities == 1, "{parent} {kind}: an empty answer without SOA");
            }
        }
    }
    assert_eq!(lookup(&source, "pq.query.consul", A).await.0, ResponseCode::NoError);
    let missing = [
        "nosuch.service.consul",
        "v1.web.service.consul",
        "nosuch.node.consul",
        "dots.with.node.consul",
        "nosuch.query.consul",
        "dc9.consul",
        "service.dc9.consul",
        "a.b.c.consul",
        "9.9.9.9.in-addr.arpa",
        "home.arpa",
    ];
    for name in missing {
        for kind in [A, NS, DS, SOA] {
            let (code, _, authorities, _) = lookup(&source, name, kind).await;
            assert_eq!((code, authorities), (ResponseCode::NXDomain, 1), "{name} {kind}");
        }
    }
}

#[tokio::test]
async fn cname_loops_terminate() {
    let (code, answers, ..) = lookup(&fake_catalog(), "loop.service.consul", RecordType::A).await;
    assert_eq!(code, ResponseCode::NoError);
    assert!(answers.len() <= 4, "{answers:?}");
}

#[tokio::test]
async fn only_passing_drops_instances_in_warning() {
    let mut source = fake_catalog();
    Arc::make_mut(&mut source.settings).dns.only_passing = true;
    let (code, ..) = lookup(&source, "warm.service.consul", RecordType::A).await;
    assert_eq!(code, ResponseCode::NXDomain);
}
