//! Builds DNS response messages: header, EDNS, and truncation to the client's size limit
//! (`spec/dns.md` 9).

use super::reply::{Reply, keep_first};
use super::settings::Settings;
use super::wire::Writer;
use hickory_proto::op::{Edns, Header, HeaderCounts, Metadata, ResponseCode};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::rr::{Record, RecordType};
use hickory_server::server::Request;

/// Size of a DNS header in bytes.
pub const HEADER_BYTES: usize = 12;
/// Maximum number of answer records that Consul sends to a client limited to [`MIN_UDP_SIZE`].
const MAX_UDP_ANSWERS: usize = 8;
/// UDP payload size that every client accepts (RFC 1035, section 4.2.1).
const MIN_UDP_SIZE: u16 = 512;
/// Maximum UDP payload size over IPv4.
const MAX_UDP_SIZE: u16 = 65_507;
/// Maximum number of answer records over TCP.
const MAX_TCP_ANSWERS: usize = 4096;
/// Maximum number of SRV answer records over TCP.
const MAX_TCP_SRV_ANSWERS: usize = 1024;
/// The TC bit in the third byte of a header.
const TRUNCATED: u8 = 2;

/// Encodes a response within a size limit.
struct ResponseEncoder<'a> {
    request: &'a Request,
    settings: &'a Settings,
    metadata: Metadata,
    edns: Option<Edns>,
    /// Maximum message size in bytes.
    size: u16,
}

/// Encodes a reply, dropping records as needed to fit the client's size limit.
pub fn encode(
    request: &Request,
    settings: &Settings,
    mut reply: Reply,
    udp: bool,
    authoritative: bool,
) -> Option<Vec<u8>> {
    let announced = request.edns.as_ref().map_or(MIN_UDP_SIZE, Edns::max_payload);
    let size = if udp { announced.clamp(MIN_UDP_SIZE, MAX_UDP_SIZE) } else { u16::MAX };
    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.authoritative = authoritative;
    metadata.recursion_available = !settings.recursors.is_empty();
    metadata.response_code = reply.code;
    let scoped = reply.for_subnet && reply.code == ResponseCode::NoError;
    let edns = request.edns.as_ref().map(|edns| response_edns(edns, scoped));
    let encoder = ResponseEncoder { request, settings, metadata, edns, size };
    let total_answers = reply.answers.len();
    let max_answers = match (size, reply.answers.first().map(Record::record_type)) {
        (MIN_UDP_SIZE, _) => settings.dns.udp_answer_limit.min(MAX_UDP_ANSWERS),
        (u16::MAX, Some(RecordType::SRV)) => MAX_TCP_SRV_ANSWERS,
        (u16::MAX, _) => MAX_TCP_ANSWERS,
        _ => usize::MAX,
    };
    let had_data = has_data(&reply.answers);
    if total_answers > max_answers {
        keep_first(&mut reply.answers, max_answers);
    }
    let is_complete = reply.answers.len() == total_answers;
    let additionals: Vec<&Record> = match is_complete {
        true => reply.additionals.iter().collect(),
        false => reply.additionals_for(reply.answers.len()),
    };
    let (mut bytes, kept) = match encoder.emit(&reply.answers, &reply.authorities, &additionals) {
        Some(bytes) => (bytes, reply.answers.len()),
        None => encoder.truncate(&reply)?,
    };
    if kept < total_answers {
        tracing::debug!(
            target: "agent.dns",
            protocol = if udp { "udp" } else { "tcp" },
            records = total_answers,
            kept,
            size = bytes.len(),
            "DNS response too large, truncated",
        );
        // A response with only CNAMEs would look like a name without addresses, so always set TC to
        // make the client retry over TCP.
        if settings.dns.enable_truncate || had_data && !has_data(&reply.answers[..kept]) {
            bytes[2] |= TRUNCATED;
        }
    }
    Some(bytes)
}

/// Encodes a REFUSED response, for names outside our domains when there are no recursors.
pub fn refused(request: &Request, settings: &Settings) -> Option<Vec<u8>> {
    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.response_code = ResponseCode::Refused;
    ResponseEncoder { request, settings, metadata, edns: None, size: MIN_UDP_SIZE }.emit(&[], &[], &[])
}

/// Builds a header-only response that echoes the query's ID, opcode and RD flag.
pub fn bare_header(packet: &[u8], code: ResponseCode) -> Vec<u8> {
    let mut header = vec![0; HEADER_BYTES];
    header[..2].copy_from_slice(&packet[..2]);
    header[2] = 0x80 | packet[2] & 0x79;
    header[3] = code.low();
    header
}

/// Returns the query's EDNS Client Subnet (ECS) option.
pub fn subnet(request: &Request) -> Option<&ClientSubnet> {
    match request.edns.as_ref()?.option(EdnsCode::Subnet)? {
        EdnsOption::Subnet(subnet) => Some(subnet),
        _ => None,
    }
}

/// Builds the response's OPT record, echoing the client's payload size and subnet. The ECS scope is
/// the full source prefix if `scoped`, and 0 otherwise.
fn response_edns(edns: &Edns, scoped: bool) -> Edns {
    let mut response = Edns::new();
    response.set_max_payload(edns.max_payload());
    if let Some(EdnsOption::Subnet(subnet)) = edns.option(EdnsCode::Subnet) {
        let scope = if scoped { subnet.source_prefix() } else { 0 };
        let subnet = ClientSubnet::new(subnet.addr(), subnet.source_prefix(), scope);
        response.options_mut().insert(EdnsOption::Subnet(subnet));
    }
    response
}

/// Returns whether there is any record other than a CNAME.
fn has_data(answers: &[Record]) -> bool {
    answers.iter().any(|record| record.record_type() != RecordType::CNAME)
}

impl ResponseEncoder<'_> {
    /// Encodes the message with as many answer records as fit, and returns that count.
    ///
    /// The authority section is dropped first, along with additional records other than target
    /// addresses. If only one answer remains, its addresses are dropped before the answer itself.
    fn truncate(&self, reply: &Reply) -> Option<(Vec<u8>, usize)> {
        let emit_first = |count: usize| self.emit(&reply.answers[..count], &[], &reply.additionals_for(count));
        let (mut fits, mut high) = (None, reply.answers.len() + 1);
        let mut low = 1;
        while low < high {
            let middle = usize::midpoint(low, high);
            match emit_first(middle) {
                Some(bytes) => (fits, low) = (Some((bytes, middle)), middle + 1),
                None => high = middle,
            }
        }
        let emit_answers_only = |count: usize| Some((self.emit(reply.answers.get(..count)?, &[], &[])?, count));
        fits.or_else(|| emit_answers_only(1)).or_else(|| emit_answers_only(0))
    }

    /// Encodes the message, or returns `None` if it exceeds the size limit.
    fn emit(&self, answers: &[Record], authorities: &[Record], additionals: &[&Record]) -> Option<Vec<u8>> {
        let questions = self.request.queries.queries();
        let count = |records: usize| u16::try_from(records).ok();
        let counts = HeaderCounts {
            queries: count(questions.len())?,
            answers: count(answers.len())?,
            authorities: count(authorities.len())?,
            additionals: count(additionals.len() + usize::from(self.edns.is_some()))?,
        };
        let fits = |writer: &Writer| writer.bytes.len() <= usize::from(self.size);
        let mut writer = Writer::new(!self.settings.dns.disable_compression);
        writer.emit_uncompressed(&Header { metadata: self.metadata, counts }).ok()?;
        questions.iter().for_each(|question| writer.question(question.original()));
        for record in answers.iter().chain(authorities).chain(additionals.iter().copied()) {
            writer.record(record).ok().filter(|()| fits(&writer))?;
        }
        if let Some(edns) = &self.edns {
            writer.emit_uncompressed(edns).ok()?;
        }
        fits(&writer).then_some(writer.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records;
    use hickory_proto::op::{Message, MessageType, OpCode, Query};
    use hickory_proto::rr::rdata::{A, AAAA, CNAME, SRV, TXT};
    use hickory_proto::rr::{Name, RData};
    use hickory_proto::serialize::binary::BinEncodable;
    use hickory_server::net::xfer::Protocol;
    use proptest::prelude::*;

    fn name(text: &str) -> Name {
        records::name(text).expect("a valid name")
    }

    fn request(owner: &Name, kind: RecordType, edns: Option<u16>, udp: bool) -> Request {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(owner.clone(), kind));
        message.edns = edns.map(|size| {
            let mut edns = Edns::new();
            edns.set_max_payload(size);
            edns
        });
        let packet = message.to_vec().expect("a packet");
        let protocol = if udp { Protocol::Udp } else { Protocol::Tcp };
        Request::from_bytes(packet, ([127, 0, 0, 1], 53).into(), protocol).expect("a request")
    }

    fn settings(uncompressed: bool) -> Settings {
        let mut settings = Settings { domain: "consul".into(), ..Settings::default() };
        settings.dns.disable_compression = uncompressed;
        settings.dns.udp_answer_limit = 3;
        settings
    }

    /// Builds a reply with `aliases` CNAMEs, `count` answer records and their additional records.
    fn reply(owner: &Name, kind: RecordType, count: usize, aliases: usize) -> Reply {
        let mut reply = Reply::default();
        let mut owner = owner.clone();
        for number in 0..aliases {
            let target = name(&format!("edge-{number}.a-rather-long-name.example.com"));
            reply.answers.push(Record::from_rdata(owner, 0, RData::CNAME(CNAME(target.clone()))));
            owner = target;
        }
        for number in 0..count {
            let [high, low] = (number as u16).to_be_bytes();
            let address = RData::A(A::new(10, 0, high, low));
            let data = match kind {
                RecordType::AAAA => RData::AAAA(AAAA::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number as u16)),
                RecordType::TXT => RData::TXT(TXT::new(vec![format!("key-{number}=value")])),
                RecordType::SRV => {
                    let target = name(&format!("node-{number}.node.dc1.consul"));
                    reply.additionals.push(Record::from_rdata(target.clone(), 0, address));
                    RData::SRV(SRV::new(1, 1, 80, target))
                }
                _ => address,
            };
            reply.answers.push(Record::from_rdata(owner.clone(), 0, data));
        }
        reply
    }

    fn round_trip(request: &Request, settings: &Settings, reply: Reply, udp: bool) -> (Message, usize) {
        let bytes = encode(request, settings, reply, udp, true).expect("a response");
        (Message::from_vec(&bytes).expect("a DNS message"), bytes.len())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(400))]

        #[test]
        fn response_fits_size_limit_and_is_as_full_as_possible(
            labels in prop::collection::vec("[a-z0-9-]{1,40}", 1..4),
            kind in prop::sample::select(vec![RecordType::A, RecordType::AAAA, RecordType::TXT, RecordType::SRV]),
            count in prop_oneof![8 => 0usize..12, 20 => 12usize..400, 1 => 3000usize..5000],
            aliases in 0usize..4,
            edns in prop::option::of(prop_oneof![Just(1232u16), Just(4096), any::<u16>()]),
            udp in prop::bool::weighted(0.8),
            uncompressed: bool,
        ) {
            let owner = name(&format!("{}.service.consul", labels.join(".")));
            let aliases = if kind == RecordType::SRV { 0 } else { aliases };
            let (request, settings) = (request(&owner, kind, edns, udp), settings(uncompressed));
            let (message, bytes) = round_trip(&request, &settings, reply(&owner, kind, count, aliases), udp);
            let size = if udp { usize::from(edns.unwrap_or(0)).max(512) } else { 65_535 };
            prop_assert!(bytes <= size, "{bytes} bytes for {size}");
            prop_assert_eq!(message.edns.is_some(), edns.is_some());
            let kept = message.answers.len();
            let allowed = match (udp, kind) {
                (true, _) if size == 512 => 3,
                (false, RecordType::SRV) => 1024,
                (false, _) => 4096,
                _ => usize::MAX,
            };
            let expected = count.min(allowed) + aliases;
            prop_assert!(kept <= expected);
            if kind == RecordType::SRV {
                prop_assert!(message.additionals.len() == kept || kept <= 1, "each target has its address");
            }
            if kept < expected {
                // One more answer and its address must not have fit. This is an upper bound, since
                // names may be compressed.
                let next = &reply(&owner, kind, count, aliases).answers[kept];
                let address = if kind == RecordType::SRV { 16 + name("node-4999.node.dc1.consul").len() } else { 0 };
                let more = next.to_bytes().expect("a record").len() + address;
                prop_assert!(bytes + more > size, "{kept} of {expected} in {bytes} of {size} bytes");
            }
            if count > 0 && !message.answers.iter().any(|record| record.record_type() == kind) {
                prop_assert!(message.metadata.truncation, "a client must not think that there are no records");
            }
        }
    }

    #[test]
    fn edns_client_gets_as_many_addresses_as_fit() {
        let owner = name("checkout-frontend-production.service.consul");
        for count in [72, 73, 74, 110] {
            let request = request(&owner, RecordType::A, Some(1232), true);
            let (message, bytes) = round_trip(&request, &settings(false), reply(&owner, RecordType::A, count, 0), true);
            assert!(bytes <= 1232 && message.answers.len() == count.min(72), "{count}: {bytes}");
        }
    }

    #[test]
    fn non_edns_client_gets_three_addresses_and_all_cnames() {
        let owner = name("web.service.consul");
        let request = request(&owner, RecordType::A, None, true);
        let (message, _) = round_trip(&request, &settings(false), reply(&owner, RecordType::A, 12, 3), true);
        assert_eq!((message.answers.len(), message.metadata.truncation), (6, false));
    }

    #[test]
    fn additional_records_follow_cname_chains() {
        let owner = name("_web._tcp.service.consul");
        let mut reply = reply(&owner, RecordType::SRV, 9, 0);
        let mut from = name("node-0.node.dc1.consul");
        reply.additionals.retain(|record| record.name != from);
        for text in ["a.example.com", "b.example.com"] {
            reply.additionals.push(Record::from_rdata(from, 0, RData::CNAME(CNAME(name(text)))));
            from = name(text);
        }
        reply.additionals.push(Record::from_rdata(from, 0, RData::A(A::new(10, 0, 0, 1))));
        let (message, _) = round_trip(&request(&owner, RecordType::SRV, None, true), &settings(false), reply, true);
        assert_eq!((message.answers.len(), message.additionals.len()), (3, 5));
    }
}
