//! DNS message encoder with name compression (RFC 1035, section 4.1.4).
//!
//! hickory's encoder copies every suffix of every name, which took a sixth of the time per
//! response. It is still used for the parts that need no compression.

use hickory_proto::ProtoError;
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};
use smallvec::SmallVec;

/// The tag bits of a compression pointer, and the highest offset it can hold.
const POINTER: u16 = 0xc000;
const LAST_OFFSET: usize = 0x3fff;

/// Maximum number of labels tracked as compression targets. They are searched linearly.
const MAX_TRACKED_LABELS: usize = 128;

/// Sentinel offset for the root name. Offset 0 is the header, so no label can be there.
const ROOT: u16 = 0;

/// A label in the message.
#[derive(Clone, Copy)]
struct Label {
    offset: u16,
    /// Offset at which the rest of the name was first written.
    parent: u16,
}

/// Incrementally encodes a DNS message.
pub struct Writer {
    /// The bytes written so far.
    pub bytes: Vec<u8>,
    compressed: bool,
    labels: SmallVec<[Label; 16]>,
}

impl Writer {
    /// Creates an empty writer. Write the header first, with [`Writer::emit_uncompressed`].
    pub fn new(compressed: bool) -> Writer {
        Writer { bytes: Vec::with_capacity(512), compressed, labels: SmallVec::new() }
    }

    /// Appends a value using hickory's encoder, without compression.
    ///
    /// # Errors
    /// Returns an error if the value is too long.
    pub fn emit_uncompressed(&mut self, emit_uncompressed: &impl BinEncodable) -> Result<(), ProtoError> {
        let end = self.bytes.len() as u32;
        let mut encoder = BinEncoder::with_offset(&mut self.bytes, end);
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        emit_uncompressed.emit(&mut encoder)
    }

    /// Adds a question.
    pub fn question(&mut self, question: &Query) {
        self.name(question.name(), false);
        self.write_u16s([question.query_type().into(), question.query_class().into()]);
    }

    /// Adds a record.
    ///
    /// # Errors
    /// Returns an error if the record is too long.
    pub fn record(&mut self, record: &Record) -> Result<(), ProtoError> {
        self.name(&record.name, self.compressed);
        self.write_u16s([record.record_type().into(), record.dns_class.into()]);
        self.bytes.extend_from_slice(&record.ttl.to_be_bytes());
        self.write_u16s([0]);
        let start = self.bytes.len();
        match &record.data {
            RData::A(address) => self.bytes.extend_from_slice(&address.octets()),
            RData::AAAA(address) => self.bytes.extend_from_slice(&address.octets()),
            RData::CNAME(name) => self.name(name, self.compressed),
            RData::NS(name) => self.name(name, self.compressed),
            RData::PTR(name) => self.name(name, self.compressed),
            RData::SRV(srv) => {
                self.write_u16s([srv.priority, srv.weight, srv.port]);
                // SRV targets must not be compressed (RFC 2782).
                self.name(&srv.target, false);
            }
            RData::SOA(soa) => {
                self.name(&soa.mname, self.compressed);
                self.name(&soa.rname, self.compressed);
                for number in [soa.serial, soa.refresh as u32, soa.retry as u32, soa.expire as u32, soa.minimum] {
                    self.bytes.extend_from_slice(&number.to_be_bytes());
                }
            }
            other => self.emit_uncompressed(other)?,
        }
        let length = (self.bytes.len() - start) as u16;
        self.bytes[start - 2..start].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }

    fn write_u16s<const N: usize>(&mut self, write_u16s: [u16; N]) {
        self.bytes.extend_from_slice(write_u16s.map(u16::to_be_bytes).as_flattened());
    }

    fn name(&mut self, name: &Name, compress: bool) {
        let (mut suffix, mut new_labels) = (ROOT, name.iter().len());
        for label in name.iter().rev() {
            let Some(offset) = self.find(label, suffix) else { break };
            (suffix, new_labels) = (offset, new_labels - 1);
        }
        let use_pointer = compress && suffix != ROOT;
        let can_track =
            self.bytes.len() + Name::MAX_LENGTH <= LAST_OFFSET && self.labels.len() + new_labels <= MAX_TRACKED_LABELS;
        for (index, label) in name.iter().enumerate().take(if use_pointer { new_labels } else { usize::MAX }) {
            let offset = self.bytes.len() as u16;
            self.bytes.push(label.len() as u8);
            self.bytes.extend_from_slice(label);
            if can_track && index < new_labels {
                let parent = if index + 1 == new_labels { suffix } else { self.bytes.len() as u16 };
                self.labels.push(Label { offset, parent });
            }
        }
        if use_pointer { self.write_u16s([POINTER | suffix]) } else { self.bytes.push(0) }
    }

    /// Returns the offset of `label` followed by `parent`. The comparison is case-sensitive, to
    /// preserve each name's case.
    fn find(&self, label: &[u8], parent: u16) -> Option<u16> {
        let text = |offset: usize| &self.bytes[offset + 1..][..usize::from(self.bytes[offset])];
        let found = self.labels.iter().find(|known| known.parent == parent && text(known.offset.into()) == label);
        found.map(|known| known.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records;
    use hickory_proto::op::{Header, HeaderCounts, Message, MessageType, OpCode};
    use hickory_proto::rr::RecordType;
    use hickory_proto::rr::rdata::{A, AAAA, CNAME, MX, NS, PTR, SOA, SRV, TXT};
    use proptest::prelude::*;

    fn names() -> impl Strategy<Value = Name> {
        let labels = prop::collection::vec(prop_oneof![6 => "[abA]", 1 => "[a-z]{30,60}"], 0..5);
        labels.prop_map(|labels| records::name(&labels.join(".")).expect("a name"))
    }

    fn record((owner, other, kind, ttl): (Name, Name, usize, u32)) -> Record {
        let data = [
            RData::A(A::new(10, 0, 0, 1)),
            RData::AAAA(AAAA::new(1, 2, 3, 4, 5, 6, 7, 8)),
            RData::CNAME(CNAME(other.clone())),
            RData::NS(NS(other.clone())),
            RData::PTR(PTR(other.clone())),
            RData::SRV(SRV::new(1, 2, 3, other.clone())),
            RData::SOA(SOA::new(other.clone(), owner.clone(), 1, 2, 3, 4, 5)),
            RData::MX(MX::new(1, other)),
            RData::TXT(TXT::new(vec!["x".repeat(255); 12])),
        ];
        Record::from_rdata(owner, ttl, data[kind].clone())
    }

    proptest! {
        #[test]
        fn hickory_decodes_encoded_messages(
            query_name in names(),
            answers in prop::collection::vec((names(), names(), 0..9_usize, 0..1_u32 << 31).prop_map(record), 0..70),
            compressed: bool,
        ) {
            prop_assume!(answers.iter().filter(|record| record.record_type() == RecordType::TXT).count() < 14);
            let question = Query::query(query_name, RecordType::ANY);
            let metadata = Message::new(7, MessageType::Response, OpCode::Query).metadata;
            let counts = HeaderCounts { queries: 1, answers: answers.len() as u16, authorities: 0, additionals: 0 };
            let mut writer = Writer::new(compressed);
            writer.emit_uncompressed(&Header { metadata, counts }).expect("a header");
            writer.question(&question);
            answers.iter().for_each(|record| writer.record(record).expect("the record fits"));
            let read = Message::from_vec(&writer.bytes).expect("a message");
            // Compare debug output, because record equality ignores case and TTL.
            prop_assert_eq!(format!("{:?}", (read.queries, read.answers)), format!("{:?}", ([question], answers)));
        }
    }

    #[test]
    fn srv_target_is_uncompressed_and_later_names_point_to_it() {
        let [owner, target] = ["w.c", "n.c"].map(|text| records::name(text).expect("a name"));
        let mut writer = Writer::new(true);
        writer.bytes.resize(12, 0);
        writer.name(&owner, true);
        writer.name(&target, false);
        writer.name(&target, true);
        assert_eq!(&writer.bytes[12..], b"\x01w\x01c\0\x01n\x01c\0\xc0\x11");
    }
}
