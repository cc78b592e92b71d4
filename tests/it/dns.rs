//! The DNS interface, tested with real UDP and TCP packets.

use crate::support::*;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

pub fn encode_query(name: &str, kind: RecordType, edns: Option<u16>) -> Vec<u8> {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    if let Some(size) = edns {
        let mut options = Edns::new();
        options.set_max_payload(size);
        message.edns = Some(options);
    }
    message.to_vec().expect("a packet")
}

#[track_caller]
pub fn lookup(agent: &TestAgent, name: &str, kind: RecordType) -> Message {
    lookup_with(agent, name, kind, Some(4096))
}

#[track_caller]
pub fn lookup_with(agent: &TestAgent, name: &str, kind: RecordType, edns: Option<u16>) -> Message {
    let response = agent.dns_udp(&encode_query(name, kind, edns)).unwrap_or_else(|| panic!("no response for {name}"));
    Message::from_vec(&response).expect("a DNS message")
}

/// Sends a query over TCP and returns the response.
#[track_caller]
fn lookup_tcp(stream: &mut TcpStream, packet: &[u8]) -> Message {
    stream.write_all(&(packet.len() as u16).to_be_bytes()).expect("send the length");
    stream.write_all(packet).expect("send the query");
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("a length");
    let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut response).expect("a response");
    Message::from_vec(&response).expect("a DNS message")
}

fn answer_data(message: &Message) -> BTreeSet<String> {
    message.answers.iter().map(|record| record.data.to_string()).collect()
}

fn set(values: &[&str]) -> BTreeSet<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}

fn register(agent: &TestAgent, node: &str, address: &str, service: &str, status: &str) {
    let body = format!(
        r#"{{"Node":"{node}","Address":"{address}","Service":{service},"Check":{{"Name":"c-{node}","Status":"{status}"}}}}"#
    );
    agent.put_ok("/v1/catalog/register", body);
}

#[test]
fn only_healthy_instances_are_returned() {
    let agent = dev().arg("-datacenter=beijing-c").start();
    let redis = r#"{"Service":"redis01","Port":6379,"Tags":["primary"]}"#;
    register(&agent, "n1", "10.0.0.1", redis, "passing");
    register(&agent, "n2", "10.0.0.2", redis, "warning");
    register(&agent, "n3", "10.0.0.3", redis, "critical");
    let name = "redis01.service.beijing-c.consul.";
    let response = lookup(&agent, name, RecordType::ANY);
    assert_eq!(answer_data(&response), set(&["10.0.0.1", "10.0.0.2"]));
    assert!(response.metadata.authoritative);
    assert_eq!(answer_data(&lookup(&agent, "PRIMARY.Redis01.service.consul.", RecordType::A)).len(), 2);
    assert_eq!(
        answer_data(&lookup(&agent, "_redis01._tcp.service.consul.", RecordType::SRV)),
        set(&["1 1 6379 n1.node.beijing-c.consul.", "1 1 6379 n2.node.beijing-c.consul."])
    );
    register(&agent, "n1", "10.0.0.1", redis, "critical");
    register(&agent, "n2", "10.0.0.2", redis, "critical");
    assert_eq!(lookup(&agent, name, RecordType::A).metadata.response_code, ResponseCode::NXDomain);
}

#[test]
fn records_are_shuffled() {
    let agent = dev().start();
    for last in 1..=3 {
        register(&agent, &format!("n{last}"), &format!("10.0.0.{last}"), r#"{"Service":"web"}"#, "passing");
    }
    let mut first = BTreeSet::new();
    wait_until("every instance to come first once", || {
        let response = lookup(&agent, "web.service.consul.", RecordType::A);
        first.extend(response.answers.first().map(|record| record.data.to_string()));
        first.len() == 3
    });
}

#[test]
fn node_addr_ptr_ns_and_soa_queries_are_served() {
    let agent = dev().start();
    let ip = agent.address.clone();
    assert_eq!(answer_data(&lookup(&agent, "node1.node.consul.", RecordType::A)), set(&[&ip]));
    assert_eq!(answer_data(&lookup(&agent, "0a010203.addr.dc1.consul.", RecordType::A)), set(&["10.1.2.3"]));
    let reverse: Vec<&str> = ip.rsplit('.').collect();
    let pointer = lookup(&agent, &format!("{}.in-addr.arpa.", reverse.join(".")), RecordType::PTR);
    assert_eq!(answer_data(&pointer), set(&["node1.node.dc1.consul."]));
    assert_eq!(answer_data(&lookup(&agent, "consul.", RecordType::NS)), set(&["node1.node.dc1.consul."]));
    assert_eq!(lookup(&agent, "consul.", RecordType::SOA).answers.len(), 1);
    let missing = lookup(&agent, "nope.service.consul.", RecordType::A);
    assert_eq!((missing.metadata.response_code, missing.authorities.len()), (ResponseCode::NXDomain, 1));
    let other_family = lookup(&agent, "consul.service.consul.", RecordType::AAAA);
    assert_eq!((other_family.metadata.response_code, other_family.authorities.len()), (ResponseCode::NoError, 1));
    let outside = lookup(&agent, "example.org.", RecordType::A);
    assert_eq!(outside.metadata.response_code, ResponseCode::Refused);
    assert!(!outside.metadata.authoritative);
}

#[test]
fn udp_without_edns_is_truncated_to_three_records_but_tcp_is_not() {
    let agent = dev().arg("-hcl=dns_config { enable_truncate = true }").start();
    for last in 1..=12 {
        register(&agent, &format!("n{last}"), &format!("10.0.0.{last}"), r#"{"Service":"many","Port":1}"#, "passing");
    }
    let plain = lookup_with(&agent, "many.service.consul.", RecordType::A, None);
    assert_eq!((plain.answers.len(), plain.metadata.truncation), (3, true));
    let large = lookup_with(&agent, "many.service.consul.", RecordType::A, Some(4096));
    assert_eq!((large.answers.len(), large.metadata.truncation), (12, false));
    assert_eq!(large.edns.as_ref().map(Edns::max_payload), Some(4096));
    let mut stream = TcpStream::connect(agent.dns_address()).expect("a connection");
    for _ in 0..2 {
        let response = lookup_tcp(&mut stream, &encode_query("many.service.consul.", RecordType::SRV, None));
        assert_eq!((response.answers.len(), response.metadata.truncation), (12, false));
    }
}

#[test]
fn malformed_packets_are_handled_safely() {
    let agent = dev().start();
    let good = encode_query("node1.node.consul.", RecordType::A, None);
    let mut two_questions = good.clone();
    two_questions[5] = 2;
    let response = agent.dns_udp(&two_questions).expect("a response");
    assert_eq!((response.len(), response[3] & 15), (12, ResponseCode::FormErr.low()));
    let mut update = good.clone();
    update[2] |= 5 << 3;
    let response = agent.dns_udp(&update).expect("a response");
    assert_eq!((response.len(), response[3] & 15), (12, ResponseCode::NotImp.low()));
    let socket = UdpSocket::bind((agent.address.as_str(), 0)).expect("a socket");
    let mut not_a_query = good.clone();
    not_a_query[2] |= 0x80;
    for broken in [&good[..7], &not_a_query, &good[..good.len() - 3], &[0xff; 40], &[0; 0]] {
        socket.send_to(broken, agent.dns_address()).expect("send the packet");
    }
    for cut in 0..good.len() {
        socket.send_to(&good[..cut], agent.dns_address()).expect("send the packet");
    }
    assert_eq!(answer_data(&lookup(&agent, "node1.node.consul.", RecordType::A)).len(), 1);
}

/// Starts a mock recursor whose responses are filled in by `handler`, and returns its address.
pub fn recursor(handler: impl Fn(&Name, RecordType, &mut Message) + Send + 'static) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let mut message = Message::from_vec(&buffer[..length]).expect("a query");
            message.metadata.message_type = MessageType::Response;
            let (name, kind) = (message.queries[0].name().clone(), message.queries[0].query_type());
            handler(&name, kind, &mut message);
            socket.send_to(&message.to_vec().expect("a packet"), client).expect("send the response");
        }
    });
    address
}

#[test]
fn external_names_are_forwarded_to_recursors() {
    let address = recursor(|name, _, message| {
        message.answers.push(Record::from_rdata(name.clone(), 60, RData::A(A::new(9, 9, 9, 9))));
    });
    let agent = dev().arg(format!("-recursor={address}")).start();
    assert_eq!(answer_data(&lookup(&agent, "www.example.org.", RecordType::A)), set(&["9.9.9.9"]));
    register(&agent, "ext", "10.0.0.1", r#"{"Service":"alias","Address":"www.example.com"}"#, "passing");
    let alias = lookup(&agent, "alias.service.consul.", RecordType::A);
    assert_eq!(answer_data(&alias), set(&["9.9.9.9", "www.example.com."]));
    assert!(alias.metadata.recursion_available);
}

/// Mimics the libc resolver: A and AAAA are queried separately, without EDNS, and the CNAME chain
/// must end in addresses.
#[test]
fn cname_chains_resolve_to_both_address_families() {
    let broken = recursor(|_, _, message| message.metadata.response_code = ResponseCode::ServFail);
    let refusing = recursor(|_, _, message| message.metadata.response_code = ResponseCode::Refused);
    let good = recursor(|name, kind, message| {
        let mut owner = name.clone();
        for number in 1..=4 {
            let next = Name::from_ascii(format!("edge-{number}.example.net.")).expect("a name");
            message.answers.push(Record::from_rdata(owner, 60, RData::CNAME(CNAME(next.clone()))));
            owner = next;
        }
        let address = match kind {
            RecordType::AAAA => RData::AAAA(AAAA::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 9)),
            _ if name.to_ascii().starts_with("v6only") => return,
            _ => RData::A(A::new(9, 9, 9, 9)),
        };
        message.answers.push(Record::from_rdata(owner, 60, address));
    });
    let recursors = [broken, refusing, good].map(|address| format!("-recursor={address}"));
    let agent = recursors.into_iter().fold(dev(), |agent, argument| agent.arg(argument)).start();
    for host in ["www", "v6only"] {
        let service = format!(r#"{{"Service":"{host}","Port":443,"Address":"{host}.example.com"}}"#);
        register(&agent, "ext", "10.0.0.1", &service, "passing");
    }
    let cases = [
        ("www.service.consul.", RecordType::A, &["9.9.9.9"][..]),
        ("www.service.consul.", RecordType::AAAA, &["2001:db8::9"]),
        ("v6only.service.consul.", RecordType::A, &[]),
        ("v6only.service.consul.", RecordType::AAAA, &["2001:db8::9"]),
    ];
    for (name, kind, expected) in cases {
        for edns in [None, Some(1232)] {
            let response = lookup_with(&agent, name, kind, edns);
            let addresses = response.answers.iter().filter(|record| record.record_type() != RecordType::CNAME);
            let actual: Vec<String> = addresses.map(|record| record.data.to_string()).collect();
            assert_eq!(actual, expected, "{name} {kind} {edns:?}: {response}");
        }
    }
    let targets = lookup(&agent, "www.service.consul.", RecordType::SRV);
    let actual: BTreeSet<String> = targets.additionals.iter().map(|record| record.data.to_string()).collect();
    assert!(actual.is_superset(&set(&["9.9.9.9", "2001:db8::9"])), "{actual:?}");
}

#[test]
fn udp_response_respects_the_edns_payload_size() {
    let agent = dev().start();
    let name = "checkout-frontend-production";
    for last in 1..=110 {
        let service = format!(r#"{{"Service":"{name}","Port":80}}"#);
        register(&agent, &format!("n{last}"), &format!("10.0.0.{last}"), &service, "passing");
    }
    let packet = encode_query(&format!("{name}.service.consul."), RecordType::A, Some(1232));
    let response = agent.dns_udp(&packet).expect("a response");
    let records = Message::from_vec(&response).expect("a DNS message").answers.len();
    assert!(response.len() <= 1232 && records == 72, "{records} records in {} bytes", response.len());
}

#[test]
fn a_wildcard_address_serves_both_families() {
    let free = || std::net::TcpListener::bind("[::]:0").and_then(|socket| socket.local_addr()).expect("a port").port();
    let (http, dns) = (free(), free());
    let listeners = format!(
        r#"-hcl=addresses {{ http = "0.0.0.0" dns = "0.0.0.0" }} ports {{ http = {http} dns = {dns} grpc = -1 grpc_tls = -1 }}"#
    );
    let agent = dev().arg(listeners).no_wait().start();
    for host in ["127.0.0.1", "[::1]", "127.0.0.9"] {
        let members =
            wait_for("the HTTP API", || request(&format!("{host}:{http}"), "GET", "/v1/agent/members", &[], b"").ok());
        assert!(!members.text().contains("grpc_port"), "nothing listens there: {}", members.text());
        let server = format!("{host}:{dns}");
        let packet = encode_query("0a010203.addr.consul.", RecordType::A, None);
        let socket = UdpSocket::bind(if host.starts_with('[') { "[::1]:0" } else { "127.0.0.1:0" }).expect("a socket");
        // A connected socket only accepts responses from the address that it queried.
        socket.connect(&server).expect("a route");
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout can be set");
        socket.send(&packet).expect("send the query");
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).expect("a UDP response");
        assert_eq!(answer_data(&Message::from_vec(&buffer[..length]).expect("a DNS message")), set(&["10.1.2.3"]));
        let response = lookup_tcp(&mut TcpStream::connect(&server).expect("a connection"), &packet);
        assert_eq!(answer_data(&response), set(&["10.1.2.3"]));
    }
    drop(agent);
}

/// Client-chosen names must not create metric series, or they could crowd out real ones.
#[test]
fn nonexistent_names_create_no_metric_series() {
    let agent = dev().arg(r#"-hcl=telemetry { prometheus_retention_time = "1h" }"#).start();
    for number in 0..50 {
        let name = format!("made-up-{number}.service.consul.");
        assert_eq!(lookup(&agent, &name, RecordType::A).metadata.response_code, ResponseCode::NXDomain);
        let _ = agent.get(&format!("/v1/health/service/made-up-{number}?dc=made-up-{number}&tag=made-up-{number}"));
        let _ = agent.send(&format!("MADE-UP-{number}"), "/v1/agent/self", b"");
    }
    assert_eq!(lookup(&agent, "consul.service.consul.", RecordType::A).answers.len(), 1);
    let metrics = agent.get("/v1/agent/metrics?format=prometheus").text();
    assert!(metrics.contains("consul_health_service_query{service=\"consul\"}"), "{metrics}");
    assert!(!metrics.to_lowercase().contains("made-up"), "{metrics}");
}

#[test]
fn ttls_follow_the_configuration_and_a_reload() {
    let config = r#"dns_config { node_ttl = "7s" service_ttl { "*" = "5s" "we*" = "10s" web = "30s" } }"#;
    let agent = dev().file("dns.hcl", config).start();
    for service in ["web", "webapp", "db"] {
        register(&agent, "n", "10.0.0.1", &format!(r#"{{"Service":"{service}"}}"#), "passing");
    }
    let ttl = |name: &str| lookup(&agent, name, RecordType::A).answers[0].ttl;
    let names = ["web.service.consul.", "webapp.service.consul.", "db.service.consul.", "n.node.consul."];
    assert_eq!(names.map(ttl), [30, 10, 5, 7]);
    std::fs::write(agent.dir.join("config/dns.hcl"), r#"dns_config { node_ttl = "8s" }"#).expect("a file");
    let output = agent.cli(&["reload"]);
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(names.map(ttl), [0, 0, 0, 8]);
}

#[test]
fn dns_without_a_leader_follows_allow_stale_and_max_stale() {
    let mut cluster =
        cluster::cluster_with(3, |builder| builder.file("hold.hcl", "performance { rpc_hold_timeout = \"100ms\" }"));
    cluster.servers[0].write("a", "b");
    cluster.wait_replicated("a", "b");
    let last = cluster.servers.pop().expect("three");
    wait_until("the catalog", || !lookup(&last, "consul.service.consul.", RecordType::A).answers.is_empty());
    cluster.servers.iter_mut().for_each(TestAgent::kill);
    wait_until("no leader", || last.get("/v1/status/leader").text() == "\"\"");
    let resolves_with = |config: &str| {
        last.write_config("change.hcl", config);
        last.cli_ok(&["reload"]);
        !lookup(&last, "consul.service.consul.", RecordType::A).answers.is_empty()
    };
    assert!(resolves_with(""));
    assert!(!resolves_with("dns_config { allow_stale = false }"));
    assert!(resolves_with(""));
    assert!(!resolves_with("dns_config { max_stale = \"1ms\" }"));
}
