//! The DNS interface, tested with real UDP and TCP packets.

use crate::support::*;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

pub fn question(name: &str, kind: RecordType, edns: Option<u16>) -> Vec<u8> {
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
pub fn ask(agent: &TestAgent, name: &str, kind: RecordType) -> Message {
    ask_with(agent, name, kind, Some(4096))
}

#[track_caller]
pub fn ask_with(agent: &TestAgent, name: &str, kind: RecordType, edns: Option<u16>) -> Message {
    let answer = agent.dns_udp(&question(name, kind, edns)).unwrap_or_else(|| panic!("no response for {name}"));
    Message::from_vec(&answer).expect("a DNS message")
}

/// Sends a query over TCP and returns the response.
#[track_caller]
fn ask_tcp(stream: &mut TcpStream, packet: &[u8]) -> Message {
    stream.write_all(&(packet.len() as u16).to_be_bytes()).expect("send the length");
    stream.write_all(packet).expect("send the query");
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("a length");
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer).expect("a response");
    Message::from_vec(&answer).expect("a DNS message")
}

fn data(message: &Message) -> BTreeSet<String> {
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
fn only_healthy_instances_are_answered() {
    let agent = dev().arg("-datacenter=beijing-c").start();
    let redis = r#"{"Service":"redis01","Port":6379,"Tags":["primary"]}"#;
    register(&agent, "n1", "10.0.0.1", redis, "passing");
    register(&agent, "n2", "10.0.0.2", redis, "warning");
    register(&agent, "n3", "10.0.0.3", redis, "critical");
    let name = "redis01.service.beijing-c.consul.";
    let answer = ask(&agent, name, RecordType::ANY);
    assert_eq!(data(&answer), set(&["10.0.0.1", "10.0.0.2"]));
    assert!(answer.metadata.authoritative);
    assert_eq!(data(&ask(&agent, "PRIMARY.Redis01.service.consul.", RecordType::A)).len(), 2);
    assert_eq!(
        data(&ask(&agent, "_redis01._tcp.service.consul.", RecordType::SRV)),
        set(&["1 1 6379 n1.node.beijing-c.consul.", "1 1 6379 n2.node.beijing-c.consul."])
    );
    register(&agent, "n1", "10.0.0.1", redis, "critical");
    register(&agent, "n2", "10.0.0.2", redis, "critical");
    assert_eq!(ask(&agent, name, RecordType::A).metadata.response_code, ResponseCode::NXDomain);
}

#[test]
fn answers_are_shuffled() {
    let agent = dev().start();
    for last in 1..=3 {
        register(&agent, &format!("n{last}"), &format!("10.0.0.{last}"), r#"{"Service":"web"}"#, "passing");
    }
    let mut first = BTreeSet::new();
    wait_until("every instance to come first once", || {
        let answer = ask(&agent, "web.service.consul.", RecordType::A);
        first.extend(answer.answers.first().map(|record| record.data.to_string()));
        first.len() == 3
    });
}

#[test]
fn nodes_addresses_pointers_and_the_zone_itself_are_answered() {
    let agent = dev().start();
    let ip = agent.address.clone();
    assert_eq!(data(&ask(&agent, "node1.node.consul.", RecordType::A)), set(&[&ip]));
    assert_eq!(data(&ask(&agent, "0a010203.addr.dc1.consul.", RecordType::A)), set(&["10.1.2.3"]));
    let reverse: Vec<&str> = ip.rsplit('.').collect();
    let pointer = ask(&agent, &format!("{}.in-addr.arpa.", reverse.join(".")), RecordType::PTR);
    assert_eq!(data(&pointer), set(&["node1.node.dc1.consul."]));
    assert_eq!(data(&ask(&agent, "consul.", RecordType::NS)), set(&["node1.node.dc1.consul."]));
    assert_eq!(ask(&agent, "consul.", RecordType::SOA).answers.len(), 1);
    let missing = ask(&agent, "nope.service.consul.", RecordType::A);
    assert_eq!((missing.metadata.response_code, missing.authorities.len()), (ResponseCode::NXDomain, 1));
    let other_family = ask(&agent, "consul.service.consul.", RecordType::AAAA);
    assert_eq!((other_family.metadata.response_code, other_family.authorities.len()), (ResponseCode::NoError, 1));
    let outside = ask(&agent, "example.org.", RecordType::A);
    assert_eq!(outside.metadata.response_code, ResponseCode::Refused);
    assert!(!outside.metadata.authoritative);
}

#[test]
fn without_edns_three_answers_come_and_over_tcp_all() {
    let agent = dev().arg("-hcl=dns_config { enable_truncate = true }").start();
    for last in 1..=12 {
        register(&agent, &format!("n{last}"), &format!("10.0.0.{last}"), r#"{"Service":"many","Port":1}"#, "passing");
    }
    let plain = ask_with(&agent, "many.service.consul.", RecordType::A, None);
    assert_eq!((plain.answers.len(), plain.metadata.truncation), (3, true));
    let large = ask_with(&agent, "many.service.consul.", RecordType::A, Some(4096));
    assert_eq!((large.answers.len(), large.metadata.truncation), (12, false));
    assert_eq!(large.edns.as_ref().map(Edns::max_payload), Some(4096));
    let mut stream = TcpStream::connect(agent.dns_address()).expect("a connection");
    for _ in 0..2 {
        let answer = ask_tcp(&mut stream, &question("many.service.consul.", RecordType::SRV, None));
        assert_eq!((answer.answers.len(), answer.metadata.truncation), (12, false));
    }
}

#[test]
fn broken_packets_do_no_harm() {
    let agent = dev().start();
    let good = question("node1.node.consul.", RecordType::A, None);
    let mut two_questions = good.clone();
    two_questions[5] = 2;
    let answer = agent.dns_udp(&two_questions).expect("a response");
    assert_eq!((answer.len(), answer[3] & 15), (12, ResponseCode::FormErr.low()));
    let mut update = good.clone();
    update[2] |= 5 << 3;
    let answer = agent.dns_udp(&update).expect("a response");
    assert_eq!((answer.len(), answer[3] & 15), (12, ResponseCode::NotImp.low()));
    let socket = UdpSocket::bind((agent.address.as_str(), 0)).expect("a socket");
    let mut response = good.clone();
    response[2] |= 0x80;
    for broken in [&good[..7], &response, &good[..good.len() - 3], &[0xff; 40], &[0; 0]] {
        socket.send_to(broken, agent.dns_address()).expect("send the packet");
    }
    for cut in 0..good.len() {
        socket.send_to(&good[..cut], agent.dns_address()).expect("send the packet");
    }
    assert_eq!(data(&ask(&agent, "node1.node.consul.", RecordType::A)).len(), 1);
}

/// Starts a mock recursor whose responses are filled in by `handler`, and returns its address.
pub fn recursor(answer: impl Fn(&Name, RecordType, &mut Message) + Send + 'static) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let mut message = Message::from_vec(&buffer[..length]).expect("a query");
            message.metadata.message_type = MessageType::Response;
            let (name, kind) = (message.queries[0].name().clone(), message.queries[0].query_type());
            answer(&name, kind, &mut message);
            socket.send_to(&message.to_vec().expect("a packet"), client).expect("send the response");
        }
    });
    address
}

#[test]
fn foreign_names_go_to_the_recursors() {
    let address = recursor(|name, _, message| {
        message.answers.push(Record::from_rdata(name.clone(), 60, RData::A(A::new(9, 9, 9, 9))));
    });
    let agent = dev().arg(format!("-recursor={address}")).start();
    assert_eq!(data(&ask(&agent, "www.example.org.", RecordType::A)), set(&["9.9.9.9"]));
    register(&agent, "ext", "10.0.0.1", r#"{"Service":"alias","Address":"www.example.com"}"#, "passing");
    let alias = ask(&agent, "alias.service.consul.", RecordType::A);
    assert_eq!(data(&alias), set(&["9.9.9.9", "www.example.com."]));
    assert!(alias.metadata.recursion_available);
}

/// Mimics the libc resolver: A and AAAA are queried separately, without EDNS, and the CNAME chain
/// must end in addresses.
#[test]
fn services_behind_a_chain_of_names_have_addresses_of_both_families() {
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
            let answer = ask_with(&agent, name, kind, edns);
            let addresses = answer.answers.iter().filter(|record| record.record_type() != RecordType::CNAME);
            let found: Vec<String> = addresses.map(|record| record.data.to_string()).collect();
            assert_eq!(found, expected, "{name} {kind} {edns:?}: {answer}");
        }
    }
    let targets = ask(&agent, "www.service.consul.", RecordType::SRV);
    let found: BTreeSet<String> = targets.additionals.iter().map(|record| record.data.to_string()).collect();
    assert!(found.is_superset(&set(&["9.9.9.9", "2001:db8::9"])), "{found:?}");
}

#[test]
fn an_answer_is_no_larger_than_the_resolver_announced() {
    let agent = dev().start();
    let name = "checkout-frontend-production";
    for last in 1..=110 {
        let service = format!(r#"{{"Service":"{name}","Port":80}}"#);
        register(&agent, &format!("n{last}"), &format!("10.0.0.{last}"), &service, "passing");
    }
    let packet = question(&format!("{name}.service.consul."), RecordType::A, Some(1232));
    let answer = agent.dns_udp(&packet).expect("a response");
    let answers = Message::from_vec(&answer).expect("a DNS message").answers.len();
    assert!(answer.len() <= 1232 && answers == 72, "{answers} records in {} bytes", answer.len());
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
        let packet = question("0a010203.addr.consul.", RecordType::A, None);
        let socket = UdpSocket::bind(if host.starts_with('[') { "[::1]:0" } else { "127.0.0.1:0" }).expect("a socket");
        // A connected socket only accepts responses from the address that it queried.
        socket.connect(&server).expect("a route");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
        socket.send(&packet).expect("send the query");
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).expect("a UDP response");
        assert_eq!(data(&Message::from_vec(&buffer[..length]).expect("a DNS message")), set(&["10.1.2.3"]));
        let answer = ask_tcp(&mut TcpStream::connect(&server).expect("a connection"), &packet);
        assert_eq!(data(&answer), set(&["10.1.2.3"]));
    }
    drop(agent);
}

/// Client-chosen names must not create metric series, or they could crowd out real ones.
#[test]
fn made_up_names_have_no_metrics() {
    let agent = dev().arg(r#"-hcl=telemetry { prometheus_retention_time = "1h" }"#).start();
    for number in 0..50 {
        let name = format!("made-up-{number}.service.consul.");
        assert_eq!(ask(&agent, &name, RecordType::A).metadata.response_code, ResponseCode::NXDomain);
        let _ = agent.get(&format!("/v1/health/service/made-up-{number}?dc=made-up-{number}&tag=made-up-{number}"));
        let _ = agent.send(&format!("MADE-UP-{number}"), "/v1/agent/self", b"");
    }
    assert_eq!(ask(&agent, "consul.service.consul.", RecordType::A).answers.len(), 1);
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
    let ttl = |name: &str| ask(&agent, name, RecordType::A).answers[0].ttl;
    let names = ["web.service.consul.", "webapp.service.consul.", "db.service.consul.", "n.node.consul."];
    assert_eq!(names.map(ttl), [30, 10, 5, 7]);
    std::fs::write(agent.dir.join("config/dns.hcl"), r#"dns_config { node_ttl = "8s" }"#).expect("a file");
    let output = agent.cli(&["reload"]);
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(names.map(ttl), [0, 0, 0, 8]);
}

#[test]
fn dns_goes_on_without_a_leader_as_long_as_it_may() {
    let mut cluster =
        cluster::cluster_with(3, |builder| builder.file("hold.hcl", "performance { rpc_hold_timeout = \"100ms\" }"));
    cluster.servers[0].write("a", "b");
    cluster.wait_replicated("a", "b");
    let last = cluster.servers.pop().expect("three");
    wait_until("the catalog", || !ask(&last, "consul.service.consul.", RecordType::A).answers.is_empty());
    cluster.servers.iter_mut().for_each(TestAgent::kill);
    wait_until("no leader", || last.get("/v1/status/leader").text() == "\"\"");
    let answers = |config: &str| {
        last.write_config("change.hcl", config);
        last.cli_ok(&["reload"]);
        !ask(&last, "consul.service.consul.", RecordType::A).answers.is_empty()
    };
    assert!(answers(""));
    assert!(!answers("dns_config { allow_stale = false }"));
    assert!(answers(""));
    assert!(!answers("dns_config { max_stale = \"1ms\" }"));
}
