//! The records of an answer, and which of them are left when there is no room for all (`spec/dns.md` 9).

use foldhash::HashSet;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// Records of an answer.
#[derive(Debug, Default)]
pub struct Reply {
    /// Response code.
    pub code: ResponseCode,
    /// ANSWER.
    pub answers: Vec<Record>,
    /// AUTHORITY.
    pub authorities: Vec<Record>,
    /// ADDITIONAL, without OPT.
    pub additionals: Vec<Record>,
    /// The answer may be another one for clients elsewhere.
    pub for_subnet: bool,
}

impl Reply {
    /// An empty answer with a code.
    pub fn code(code: ResponseCode) -> Reply {
        Reply { code, ..Reply::default() }
    }

    /// The records of ADDITIONAL that the first `count` answers lead to: addresses of SRV targets, also behind aliases.
    pub fn additionals_of(&self, count: usize) -> Vec<&Record> {
        let mut wanted: HashSet<&Name> = self.answers[..count].iter().filter_map(target).collect();
        let mut found = Vec::new();
        for record in &self.additionals {
            if is_address(record) && wanted.contains(&record.name) {
                // what an alias points to stands behind it
                wanted.extend(target(record));
                found.push(record);
            }
        }
        found
    }
}

/// An address, or an alias on the way to one.
pub fn is_address(record: &Record) -> bool {
    matches!(record.record_type(), RecordType::A | RecordType::AAAA | RecordType::CNAME)
}

/// Keeps the first `most` records and all aliases: without these nobody knows whose addresses they are.
pub fn keep_first(records: &mut Vec<Record>, most: usize) {
    let mut kept = 0;
    records.retain(|record| {
        let alias = record.record_type() == RecordType::CNAME;
        kept += usize::from(!alias);
        alias || kept <= most
    });
}

/// The name that a record points to.
fn target(record: &Record) -> Option<&Name> {
    match &record.data {
        RData::SRV(srv) => Some(&srv.target),
        RData::CNAME(name) => Some(&name.0),
        _ => None,
    }
}
