//! The records of a DNS response, and helpers for truncating them (`spec/dns.md` 9).

use foldhash::HashSet;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// The response code and records of a response.
#[derive(Debug, Default)]
pub struct Reply {
    /// Response code.
    pub code: ResponseCode,
    /// The answer section.
    pub answers: Vec<Record>,
    /// The authority section.
    pub authorities: Vec<Record>,
    /// The additional section, without the OPT record.
    pub additionals: Vec<Record>,
    /// Whether the response depends on the client's subnet.
    pub for_subnet: bool,
}

impl Reply {
    /// Creates an empty reply with the given code.
    pub fn from_code(from_code: ResponseCode) -> Reply {
        Reply { code: from_code, ..Reply::default() }
    }

    /// Returns the additional records needed by the first `count` answers: the addresses of SRV
    /// targets, following CNAMEs.
    pub fn additionals_for(&self, count: usize) -> Vec<&Record> {
        let mut targets: HashSet<&Name> = self.answers[..count].iter().filter_map(target).collect();
        let mut additionals = Vec::new();
        for record in &self.additionals {
            if is_address_or_cname(record) && targets.contains(&record.name) {
                // A CNAME's target records come later in the section.
                targets.extend(target(record));
                additionals.push(record);
            }
        }
        additionals
    }
}

/// Returns whether a record is an A, AAAA or CNAME.
pub fn is_address_or_cname(record: &Record) -> bool {
    matches!(record.record_type(), RecordType::A | RecordType::AAAA | RecordType::CNAME)
}

/// Keeps the first `limit` records plus all CNAMEs, which are needed to link the addresses to the
/// query name.
pub fn keep_first(records: &mut Vec<Record>, limit: usize) {
    let mut count = 0;
    records.retain(|record| {
        let alias = record.record_type() == RecordType::CNAME;
        count += usize::from(!alias);
        alias || count <= limit
    });
}

/// Returns the target of an SRV or CNAME record.
fn target(record: &Record) -> Option<&Name> {
    match &record.data {
        RData::SRV(srv) => Some(&srv.target),
        RData::CNAME(name) => Some(&name.0),
        _ => None,
    }
}
