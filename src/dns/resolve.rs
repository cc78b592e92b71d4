//! Resolves a query by dispatching on its zone and lookup type (`spec/dns.md` 2-7, 12).
//!
//! Most queries are service lookups. The futures for other lookups are boxed, to keep the common
//! future small.

use super::name::{self, Lookup, QueryName};
use super::records::{self, Endpoint};
use super::reply::Reply;
use super::settings::Settings;
use super::source::{Endpoints, LookupScope, Source, is_subdomain};
use foldhash::{HashSet, HashSetExt};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{NS, PTR};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tribune_telemetry::metrics::Sample;
use tribune_types::{CheckServiceNode, Error, ErrorKind, GoDuration, Node};

/// A parsed DNS query.
#[derive(Clone, Debug)]
pub struct Query {
    /// The query name.
    pub name: Name,
    /// The query name as a string, in its original case and without the trailing dot.
    pub text: String,
    /// Record type.
    pub kind: RecordType,
    /// Whether the client sent EDNS.
    pub edns: bool,
    /// The EDNS Client Subnet address if present, otherwise the packet's source address.
    pub client: IpAddr,
}

/// The result of resolving a query.
#[derive(Debug)]
pub enum Outcome {
    /// An authoritative answer.
    Answer(Reply),
    /// Forward the query to the recursors.
    Recurse {
        /// Whether to rewrite NXDOMAIN to NOERROR, because our names may exist below this one.
        exists: bool,
    },
    /// The name is outside our domains and there are no recursors.
    Refused,
    /// Zone transfers are not supported.
    NotImplemented,
}

static DOMAIN_QUERY: Sample = Sample::new("dns.domain_query");
static PTR_QUERY: Sample = Sample::new("dns.ptr_query");

/// Maximum number of NS records in a response.
const MAX_NAME_SERVERS: usize = 3;
/// The service that all servers register.
const SERVER_SERVICE: &str = "consul";

/// Resolves a query.
pub async fn resolve_query<S: Source>(source: &S, settings: &Arc<Settings>, query: &Query) -> Outcome {
    let context = QueryContext { source, settings, query, depth: 0 };
    let domains = [settings.domain.as_str(), settings.alt_domain.as_str()];
    let started = Instant::now();
    if let Some((left, domain)) = name::split_domain(&query.text, &domains) {
        let outcome = context.resolve_in_domain(left, domain).await;
        DOMAIN_QUERY.since(started);
        return outcome;
    }
    if name::split_domain(&query.text, &["arpa"]).is_some() {
        let outcome = Box::pin(context.reverse()).await;
        PTR_QUERY.since(started);
        return outcome;
    }
    if settings.recursors.is_empty() { Outcome::Refused } else { Outcome::Recurse { exists: false } }
}

/// A query and the context needed to resolve it.
pub(super) struct QueryContext<'a, S> {
    pub(super) source: &'a S,
    pub(super) settings: &'a Arc<Settings>,
    pub(super) query: &'a Query,
    /// Number of CNAMEs followed to reach this name.
    pub(super) depth: u8,
}

impl<S: Source> QueryContext<'_, S> {
    /// Resolves a name in `domain`. A negative response always includes the SOA, so that resolvers
    /// treat it as final.
    pub(super) async fn resolve_in_domain(&self, left: &str, domain: &str) -> Outcome {
        let mut reply = match self.query.kind {
            RecordType::SOA if left.is_empty() => Box::pin(self.start_of_authority(domain)).await,
            RecordType::NS if left.is_empty() => Box::pin(self.name_servers(domain)).await,
            RecordType::AXFR => return Outcome::NotImplemented,
            _ => match name::parse(left) {
                Some(parsed) => self.dispatch(parsed, domain).await,
                None => {
                    tracing::warn!(target: "agent.dns", qname = %self.query.text, "QName invalid");
                    nxdomain()
                }
            },
        };
        if reply.answers.is_empty() && reply.code != ResponseCode::ServFail {
            reply.authorities.extend(records::soa(self.settings, domain, domain));
        }
        Outcome::Answer(reply)
    }

    async fn dispatch(&self, parsed: QueryName, domain: &str) -> Reply {
        let datacenter = match parsed.datacenter.as_str() {
            "" => self.settings.datacenter.as_str(),
            named => named,
        };
        let scope = match parsed.peer.as_str() {
            "" => LookupScope::from(datacenter),
            peer => LookupScope { datacenter: "", peer },
        };
        let service = |name: String, tag: Option<String>, endpoints| async move {
            self.service(scope, &name, tag.as_deref(), endpoints, domain).await
        };
        match parsed.lookup {
            Lookup::Service { name, tag } => service(name, tag, Endpoints::Plain).await,
            Lookup::Connect { name } => service(name, None, Endpoints::Connect).await,
            Lookup::Ingress { name } => service(name, None, Endpoints::Ingress).await,
            Lookup::Node { name } => Box::pin(self.node(scope, &name)).await,
            Lookup::Addr { hex } => self.hex_address(&hex, domain),
            Lookup::Virtual { name } => Box::pin(self.virtual_ip(&parsed.peer, &name)).await,
            Lookup::Query { name } => Box::pin(self.prepared_query(datacenter, &name, domain)).await,
            Lookup::NonTerminal => self.non_terminal(datacenter).await,
        }
    }

    /// Resolves an empty non-terminal, which exists if its datacenter does.
    async fn non_terminal(&self, datacenter: &str) -> Reply {
        if datacenter.eq_ignore_ascii_case(&self.settings.datacenter) {
            return Reply::default();
        }
        match self.source.service(datacenter.into(), SERVER_SERVICE, None, Endpoints::Plain).await {
            Ok(_) => Reply::default(),
            Err(error) => error_reply(&error),
        }
    }

    // --- nodes -----------------------------------------------------------------------------------

    async fn node(&self, scope: LookupScope<'_>, name: &str) -> Reply {
        use RecordType::{A, AAAA, ANY, TXT};
        let node = match self.source.node(scope, name).await {
            Ok(Some(node)) => node,
            Ok(None) if !scope.peer.is_empty() => return nxdomain(),
            Ok(None) => return nxdomain_unless(self.source.has_nodes_below(scope.datacenter, name).await),
            Err(error) => return error_reply(&error),
        };
        if !matches!(self.query.kind, A | AAAA | ANY | TXT) {
            return Reply::default();
        }
        let (owner, ttl) = (&self.query.name, self.settings.node_ttl());
        let mut reply = Reply::default();
        if self.query.kind != TXT {
            let wan = records::use_wan_addresses(self.settings, &node.datacenter);
            let address = records::node_address(&node, self.query.kind, wan);
            match address.parse::<IpAddr>() {
                Ok(ip) => reply.answers.extend(records::address(owner, ttl, ip, self.query.kind)),
                Err(_) if address.is_empty() => {}
                Err(_) => reply.answers = self.host_records(owner, ttl, address, None).await,
            }
        }
        match self.query.kind {
            TXT | ANY => reply.answers.extend(records::metadata(owner, ttl, &node)),
            _ if self.settings.dns.enable_additional_node_meta_txt => {
                reply.additionals = records::metadata(owner, ttl, &node);
            }
            _ => {}
        }
        reply
    }

    fn hex_address(&self, hex: &str, domain: &str) -> Reply {
        let Some(ip) = records::hex_address(hex) else { return nxdomain() };
        let left = &self.query.text[..self.query.text.len() - domain.len()].to_ascii_lowercase();
        let Some(owner) = records::name(&format!("{left}{domain}")) else { return nxdomain() };
        let Some(record) = records::address(&owner, self.settings.node_ttl(), ip, RecordType::ANY) else {
            return nxdomain();
        };
        let mut reply = Reply::default();
        let fits = self.query.kind == RecordType::ANY || self.query.kind == record.record_type();
        if fits {
            reply.answers.push(record)
        } else {
            reply.additionals.push(record)
        }
        reply
    }

    /// Resolves a service's virtual IP. A service without one gets NODATA instead of NXDOMAIN,
    /// since it may be assigned one at any time. An ACL denial also yields NODATA.
    async fn virtual_ip(&self, peer: &str, name: &str) -> Reply {
        let address = match self.source.virtual_ip(peer, name).await {
            Ok(address) => address,
            Err(error) if error.is_denial() => None,
            Err(error) => return error_reply(&error),
        };
        let (owner, ttl, kind) = (&self.query.name, self.settings.node_ttl(), self.query.kind);
        let address = address.filter(|_| matches!(kind, RecordType::A | RecordType::AAAA | RecordType::ANY));
        let record = address.and_then(|address| records::address(owner, ttl, address, kind));
        Reply { answers: record.into_iter().collect(), ..Reply::default() }
    }

    // --- services --------------------------------------------------------------------------------

    async fn service(
        &self,
        scope: LookupScope<'_>,
        name: &str,
        tag: Option<&str>,
        endpoints: Endpoints,
        domain: &str,
    ) -> Reply {
        let rows = match self.source.service(scope, name, tag, endpoints).await {
            Ok(rows) => rows,
            Err(error) => return error_reply(&error),
        };
        let only_passing = self.settings.dns.only_passing;
        let mut rows: Vec<&CheckServiceNode> =
            rows.nodes.iter().filter(|row| records::is_healthy(row, only_passing)).collect();
        if rows.is_empty() {
            return nxdomain_unless(self.has_tags_below(scope, name, tag).await);
        }
        rows.shuffle(&mut rand::rng());
        self.instances(&rows, self.settings.dns.ttl_for_service(name), domain).await
    }

    /// Returns whether a name without instances is an empty non-terminal. For example,
    /// `_tcp.service` is the parent of `_web._tcp.service`, and `2.web.service` is the parent of
    /// the tag lookup `v1.2.web.service`.
    async fn has_tags_below(&self, scope: LookupScope<'_>, name: &str, tag: Option<&str>) -> Result<bool, Error> {
        let Some(tag) = tag else { return Ok(name.starts_with('_')) };
        let rows = self.source.service(scope, name, None, Endpoints::Plain).await?;
        let mut healthy = rows.nodes.iter().filter(|row| records::is_healthy(row, self.settings.dns.only_passing));
        Ok(healthy.any(|row| row.service.tags.iter().flatten().any(|service_tag| is_subdomain(service_tag, tag))))
    }

    /// Builds the records for a non-empty list of instances, preserving their order.
    async fn instances(&self, rows: &[&CheckServiceNode], ttl: u32, domain: &str) -> Reply {
        match self.query.kind {
            RecordType::SRV => self.srv(rows, ttl, domain).await,
            _ => self.addresses(rows, ttl).await,
        }
    }

    /// Executes a prepared query and preserves the order of its results (`spec/dns.md` 5).
    async fn prepared_query(&self, datacenter: &str, name: &str, domain: &str) -> Reply {
        let response = match self.source.query(datacenter, name, self.query.client).await {
            Ok(Some(response)) if !response.nodes.is_empty() => response,
            Ok(_) if name.starts_with('_') => return Reply::default(),
            Ok(_) => return nxdomain_unless(self.source.has_queries_below(datacenter, name).await),
            Err(error) => return error_reply(&error),
        };
        let ttl = match response.dns.ttl.as_str() {
            "" => self.settings.dns.ttl_for_service(&response.service),
            text => text.parse::<GoDuration>().map(ttl_seconds).unwrap_or_else(|reason| {
                tracing::warn!(
                    target: "agent.dns",
                    ttl = %text,
                    error = %reason,
                    "Failed to parse TTL for prepared query, ignoring",
                );
                0
            }),
        };
        let rows: Vec<&CheckServiceNode> = response.nodes.iter().collect();
        Reply { for_subnet: true, ..self.instances(&rows, ttl, domain).await }
    }

    async fn addresses(&self, rows: &[&CheckServiceNode], ttl: u32) -> Reply {
        let (owner, kind) = (&self.query.name, self.query.kind);
        let limit = match self.settings.dns.a_record_limit {
            0 => usize::MAX,
            limit => limit,
        };
        let (mut reply, mut alias, mut seen) = (Reply::default(), None, HashSet::with_capacity(rows.len()));
        for row in rows {
            if reply.answers.len() == limit {
                break;
            }
            let wan = records::use_wan_addresses(self.settings, &row.node.datacenter);
            match records::endpoint(row, &self.query.text, kind, wan) {
                Some(Endpoint::Node(ip) | Endpoint::Ip(ip)) if seen.insert(ip) => {
                    reply.answers.extend(records::address(owner, ttl, ip, kind));
                }
                Some(Endpoint::Host(host)) if alias.is_none() => alias = Some(host),
                _ => {}
            }
        }
        if let (true, Some(host)) = (reply.answers.is_empty(), alias) {
            reply.answers = Box::pin(self.host_records(owner, ttl, host, Some(ttl))).await;
        }
        reply
    }

    async fn srv(&self, rows: &[&CheckServiceNode], ttl: u32, domain: &str) -> Reply {
        let owner = &self.query.name;
        let mut reply = Reply::default();
        let mut seen = HashSet::with_capacity(rows.len());
        for row in rows {
            let datacenter = &row.node.datacenter;
            let wan = records::use_wan_addresses(self.settings, datacenter);
            let port = records::port(&row.service, wan);
            if !seen.insert((&row.node.node, &row.service.address, port)) {
                continue;
            }
            let Some(endpoint) = records::endpoint(row, &self.query.text, RecordType::SRV, wan) else { continue };
            let target = match endpoint {
                Endpoint::Node(_) => node_name(&row.node, domain),
                Endpoint::Ip(ip) => records::hex_name(ip, datacenter, domain),
                Endpoint::Host(host) => records::name(host),
            };
            let Some(target) = target else {
                tracing::warn!(target: "agent.dns", node = %row.node.node, "skipping instance without a valid DNS name");
                continue;
            };
            match endpoint {
                Endpoint::Node(ip) | Endpoint::Ip(ip) => {
                    reply.additionals.extend(records::address(&target, ttl, ip, RecordType::SRV));
                }
                Endpoint::Host(host) => reply.additionals.extend(Box::pin(self.resolve_host(host, Some(ttl))).await),
            }
            if self.settings.dns.enable_additional_node_meta_txt
                && row.node.meta.as_ref().is_some_and(|meta| !meta.is_empty())
            {
                let node = if matches!(endpoint, Endpoint::Node(_)) {
                    Some(target.clone())
                } else {
                    node_name(&row.node, domain)
                };
                reply.additionals.extend(node.iter().flat_map(|node| records::metadata(node, ttl, &row.node)));
            }
            reply.answers.push(records::srv(owner, ttl, records::weight(row), port, target));
        }
        reply
    }

    // --- zone apex -------------------------------------------------------------------------------

    async fn name_servers(&self, domain: &str) -> Reply {
        let (answers, additionals) = self.servers(domain).await;
        Reply { answers, additionals, ..Reply::default() }
    }

    async fn start_of_authority(&self, domain: &str) -> Reply {
        let (authorities, additionals) = self.servers(domain).await;
        let answers = records::soa(self.settings, domain, domain).into_iter().collect();
        Reply { answers, authorities, additionals, ..Reply::default() }
    }

    /// Returns NS records for up to three healthy servers, and their glue records.
    async fn servers(&self, domain: &str) -> (Vec<Record>, Vec<Record>) {
        let (mut names, mut glue) = (Vec::new(), Vec::new());
        let rows =
            self.source.service((&*self.settings.datacenter).into(), SERVER_SERVICE, None, Endpoints::Plain).await;
        let (Ok(rows), Some(owner)) = (rows, records::name(domain)) else { return (names, glue) };
        let mut rows: Vec<_> = rows.nodes.iter().filter(|row| records::is_healthy(row, false)).collect();
        rows.shuffle(&mut rand::rng());
        let ttl = self.settings.node_ttl();
        for row in rows {
            if names.len() == MAX_NAME_SERVERS {
                break;
            }
            let plain = row.node.node.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
            let target = node_name(&row.node, domain).filter(|_| plain).map(|name| name.to_lowercase());
            let Some(target) = target else {
                tracing::warn!(target: "agent.dns", node = %row.node.node, "Skipping invalid node for NS records");
                continue;
            };
            names.push(Record::from_rdata(owner.clone(), ttl, RData::NS(NS(target.clone()))));
            if let Ok(ip) = records::node_address(&row.node, RecordType::ANY, false).parse() {
                glue.extend(records::address(&target, ttl, ip, RecordType::ANY));
            }
        }
        (names, glue)
    }

    // --- reverse ---------------------------------------------------------------------------------

    async fn reverse(&self) -> Outcome {
        let domain = self.settings.domain.as_str();
        let (address, exists) = match reverse_name(&self.query.text) {
            Some(Reverse::Address(address)) => (Some(address), false),
            Some(Reverse::Network) => (None, true),
            None => (None, false),
        };
        let ptr_name = match address {
            Some(address) => self.ptr_target(address, domain).await,
            None => Ok(None),
        };
        let mut reply = match ptr_name {
            Ok(Some(_)) if !matches!(self.query.kind, RecordType::PTR | RecordType::ANY) => Reply::default(),
            Ok(Some(target)) => {
                let record = Record::from_rdata(self.query.name.clone(), 0, RData::PTR(PTR(target)));
                Reply { answers: vec![record], ..Reply::default() }
            }
            Ok(None) if !self.settings.recursors.is_empty() => return Outcome::Recurse { exists },
            Ok(None) if exists => Reply::default(),
            Ok(None) => nxdomain(),
            Err(error) => return Outcome::Answer(error_reply(&error)),
        };
        if reply.answers.is_empty() {
            // `in-addr.arpa` or `ip6.arpa`
            let text = self.query.text.as_str();
            let zone = text.rmatch_indices('.').nth(1).map_or(text, |(at, _)| &text[at + 1..]);
            reply.authorities.extend(records::soa(self.settings, zone, domain));
        }
        Outcome::Answer(reply)
    }

    async fn ptr_target(&self, address: IpAddr, domain: &str) -> Result<Option<Name>, Error> {
        if let Some(node) = self.source.node_by_address(address).await? {
            return Ok(node_name(&node, domain));
        }
        let service = self.source.service_by_address(address).await?;
        Ok(service.and_then(|(name, datacenter)| records::name(&format!("{name}.service.{datacenter}.{domain}"))))
    }
}

/// Converts a duration to a TTL in seconds.
fn ttl_seconds(duration: GoDuration) -> u32 {
    u32::try_from(duration.0 / 1_000_000_000).unwrap_or(0)
}

fn node_name(node: &Node, domain: &str) -> Option<Name> {
    match node.peer_name.as_str() {
        "" => records::name_from_parts(&[&node.node, "node", &node.datacenter, domain]),
        peer => records::name_from_parts(&[&node.node, "node", peer, "peer", domain]),
    }
}

/// Returns an NXDOMAIN reply.
fn nxdomain() -> Reply {
    Reply::from_code(ResponseCode::NXDomain)
}

/// Returns NXDOMAIN unless the name has subdomains. Resolvers apply NXDOMAIN to the whole subtree
/// (RFC 8020), and QNAME minimization makes them query each parent (RFC 9156).
fn nxdomain_unless(has_names_below: Result<bool, Error>) -> Reply {
    match has_names_below {
        Ok(true) => Reply::default(),
        Ok(false) => nxdomain(),
        Err(error) => error_reply(&error),
    }
}

/// Maps an error to a reply: NXDOMAIN for an unknown datacenter, otherwise SERVFAIL.
fn error_reply(error: &Error) -> Reply {
    if error.is(ErrorKind::UnknownDatacenter) {
        return nxdomain();
    }
    tracing::error!(target: "agent.dns", %error, "rpc error");
    Reply::from_code(ResponseCode::ServFail)
}

/// A parsed reverse lookup name.
#[derive(Debug, PartialEq, Eq)]
enum Reverse {
    /// A complete IP address.
    Address(IpAddr),
    /// An address prefix, which is an empty non-terminal.
    Network,
}

/// Parses a name under `in-addr.arpa` or `ip6.arpa`.
fn reverse_name(text: &str) -> Option<Reverse> {
    let lower = text.to_ascii_lowercase();
    let labels: Vec<&str> = lower.rsplit('.').skip(1).collect();
    let parts = |digits: &[&str], radix: u32| -> Option<Vec<u8>> {
        digits.iter().map(|digit| u8::from_str_radix(digit, radix).ok()).collect()
    };
    match labels.split_first() {
        None => Some(Reverse::Network),
        Some((&"in-addr", digits)) => match <[u8; 4]>::try_from(parts(digits, 10)?) {
            Ok(octets) => Some(Reverse::Address(octets.into())),
            Err(octets) => (octets.len() < 4).then_some(Reverse::Network),
        },
        Some((&"ip6", digits)) if digits.iter().all(|digit| digit.len() == 1) && digits.len() <= 32 => {
            let nibbles = parts(digits, 16)?;
            let octets: Vec<u8> = nibbles.chunks_exact(2).map(|pair| pair[0] << 4 | pair[1]).collect();
            Some(<[u8; 16]>::try_from(octets).map_or(Reverse::Network, |octets| Reverse::Address(octets.into())))
        }
        _ => None,
    }
}
