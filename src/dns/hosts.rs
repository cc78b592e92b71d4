//! Resolves nodes and instances whose address is a host name, using a CNAME and its target's
//! records (`spec/dns.md` 8).

use super::name;
use super::records;
use super::recursor;
use super::reply::{is_address_or_cname, keep_first};
use super::resolve::{Outcome, Query, QueryContext};
use super::source::Source;
use hickory_proto::rr::{Name, Record, RecordType};

/// Maximum length of a CNAME chain.
const MAX_CNAME_DEPTH: u8 = 3;
/// Maximum number of a host name's addresses in a response to a client without EDNS.
const MAX_RESOLVED: usize = 5;

impl<S: Source> QueryContext<'_, S> {
    /// Returns a CNAME to `host`, followed by the records it resolves to.
    pub(super) async fn host_records(
        &self,
        owner: &Name,
        ttl: u32,
        host_records: &str,
        ttl_override: Option<u32>,
    ) -> Vec<Record> {
        let Some(target) = records::name(host_records) else { return Vec::new() };
        let mut answers = vec![records::cname(owner, ttl, target)];
        answers.extend(self.resolve_host(host_records, ttl_override).await);
        answers
    }

    /// Resolves `host` to records of the queried type, preceded by any CNAMEs. Names in our domains
    /// come from the catalog and others from the recursors. SRV and ANY queries return both A and
    /// AAAA records.
    pub(super) async fn resolve_host(&self, host: &str, ttl_override: Option<u32>) -> Vec<Record> {
        if self.depth >= MAX_CNAME_DEPTH {
            tracing::error!(
                target: "agent.dns",
                name = %host,
                "Infinite recursion detected for name, won't perform any CNAME resolution."
            );
            return Vec::new();
        }
        let text = host.trim_end_matches('.').to_owned();
        let Some(name) = records::name(&text) else { return Vec::new() };
        let both_families = matches!(self.query.kind, RecordType::SRV | RecordType::ANY);
        let kind = if both_families { RecordType::ANY } else { self.query.kind };
        let domains = [self.settings.domain.as_str(), self.settings.alt_domain.as_str()];
        let mut answers = match name::split_domain(&text, &domains) {
            Some((left, domain)) => {
                let query = Query { name, text: text.clone(), kind, ..*self.query };
                let inner =
                    QueryContext { source: self.source, settings: self.settings, query: &query, depth: self.depth + 1 };
                match Box::pin(inner.resolve_in_domain(left, domain)).await {
                    Outcome::Answer(reply) => reply.answers,
                    _ => Vec::new(),
                }
            }
            None => {
                let kinds = if both_families { &[RecordType::A, RecordType::AAAA][..] } else { &[kind] };
                recursor::resolve(self.settings, &name, kinds).await
            }
        };
        answers.retain(|record| match both_families {
            true => is_address_or_cname(record),
            false => [kind, RecordType::CNAME].contains(&record.record_type()),
        });
        if let Some(ttl) = ttl_override {
            answers.iter_mut().for_each(|record| record.ttl = ttl);
            if !self.query.edns {
                keep_first(&mut answers, MAX_RESOLVED);
            }
        }
        answers
    }
}
