//! Parses query names into lookups (`spec/dns.md` 2).

/// The lookup that a name in our domain requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Healthy instances of a service, with a tag if given.
    Service {
        /// Service name, lower case.
        name: String,
        /// Tag filter, lower case.
        tag: Option<String>,
    },
    /// Mesh-capable endpoints of a service.
    Connect {
        /// Service name.
        name: String,
    },
    /// Ingress gateways of a service.
    Ingress {
        /// Service name.
        name: String,
    },
    /// The virtual IP of a service.
    Virtual {
        /// Service name.
        name: String,
    },
    /// A node.
    Node {
        /// Node name, may contain dots.
        name: String,
    },
    /// A prepared query.
    Query {
        /// Name or id.
        name: String,
    },
    /// A hex-encoded IP address.
    Addr {
        /// The hex digits.
        hex: String,
    },
    /// An empty non-terminal, such as `service.consul`, which has subdomains but no records.
    NonTerminal,
}

/// A parsed name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryName {
    /// The requested lookup.
    pub lookup: Lookup,
    /// Datacenter, or empty for the local one.
    pub datacenter: String,
    /// Cluster peer, empty for local data.
    pub peer: String,
}

/// Labels that determine the type of a lookup.
const KEYWORDS: [&str; 7] = ["service", "connect", "virtual", "ingress", "node", "query", "addr"];

/// Splits `name` into the labels before the domain and the domain in its original case.
///
/// `name` has no trailing dot, and `domains` are lower case without one. The longest match wins.
pub fn split_domain<'a>(name: &'a str, domains: &[&str]) -> Option<(&'a str, &'a str)> {
    domains
        .iter()
        .filter(|domain| !domain.is_empty())
        .filter_map(|domain| {
            let at = name.len().checked_sub(domain.len())?;
            let tail = name.get(at..)?;
            if !tail.eq_ignore_ascii_case(domain) {
                return None;
            }
            match at {
                0 => Some(("", tail)),
                _ if name.as_bytes()[at - 1] == b'.' => Some((&name[..at - 1], tail)),
                _ => None,
            }
        })
        .max_by_key(|(_, tail)| tail.len())
}

/// Parses the labels before the domain. Returns `None` if the name is invalid.
///
/// The result does not depend on the query type, because resolvers cache NXDOMAIN for all types of
/// a name.
pub fn parse(left: &str) -> Option<QueryName> {
    let left = left.to_ascii_lowercase();
    let labels: Vec<&str> = left.split('.').filter(|label| !label.is_empty()).collect();
    let keyword = labels.iter().rposition(|label| KEYWORDS.contains(label));
    let (kind, parts, suffixes) = match keyword {
        Some(at) => (labels[at], &labels[..at], &labels[at + 1..]),
        None => match labels.iter().rposition(|label| label.starts_with('_')) {
            // `_tcp.consul` is the parent of `_web._tcp.consul`.
            Some(0) => ("service", &labels[..0], &labels[1..]),
            Some(at) => ("service", &labels[..=at], &labels[at + 1..]),
            None => return non_terminal(&labels),
        },
    };
    let lookup = if parts.is_empty() { Lookup::NonTerminal } else { lookup(kind, parts)? };
    let (datacenter, peer) = locality(&lookup, suffixes)?;
    Some(QueryName { lookup, datacenter, peer })
}

/// Parses a name without a keyword: the domain itself, a datacenter, a peer, or the bare `dc` or
/// `peer` label.
fn non_terminal(labels: &[&str]) -> Option<QueryName> {
    let datacenter = match labels {
        [] | ["dc" | "peer"] | [_, "peer"] => "",
        [datacenter] | [datacenter, "dc"] => datacenter,
        _ => return None,
    };
    Some(QueryName { lookup: Lookup::NonTerminal, datacenter: datacenter.to_owned(), peer: String::new() })
}

fn lookup(kind: &str, parts: &[&str]) -> Option<Lookup> {
    let last = || parts.last().map(|label| (*label).to_owned());
    Some(match kind {
        "service" => service(parts)?,
        "connect" => Lookup::Connect { name: last()? },
        "ingress" => Lookup::Ingress { name: last()? },
        "virtual" => Lookup::Virtual { name: last()? },
        "node" => Lookup::Node { name: parts.join(".") },
        "query" => Lookup::Query { name: query(parts)? },
        "addr" => match parts {
            [hex] => Lookup::Addr { hex: (*hex).to_owned() },
            _ => return None,
        },
        _ => return None,
    })
}

/// Parses `[<tag>.]<service>` or `_<service>._<tag>` (RFC 2782).
fn service(parts: &[&str]) -> Option<Lookup> {
    if let [name, tag] = parts
        && let (Some(name), Some(tag)) = (name.strip_prefix('_'), tag.strip_prefix('_'))
    {
        let tag = (tag != "tcp").then(|| tag.to_owned());
        return Some(Lookup::Service { name: name.to_owned(), tag });
    }
    let (name, tags) = parts.split_last()?;
    let tag = (!tags.is_empty()).then(|| tags.join("."));
    Some(Lookup::Service { name: (*name).to_owned(), tag })
}

/// Parses a prepared query name, which may contain dots, or `_<name>._tcp`.
fn query(parts: &[&str]) -> Option<String> {
    match parts {
        [first, .., last] if first.starts_with('_') && last.starts_with('_') => {
            Some(parts[..parts.len() - 1].join(".")[1..].to_owned())
        }
        _ => Some(parts.join(".")),
    }
}

/// Parses the datacenter and peer from the labels after the keyword.
fn locality(lookup: &Lookup, suffixes: &[&str]) -> Option<(String, String)> {
    let none = String::new;
    match (lookup, suffixes) {
        (Lookup::Addr { .. }, _) => Some((none(), none())),
        (_, []) => Some((none(), none())),
        (Lookup::Virtual { .. }, [peer]) => Some((none(), (*peer).to_owned())),
        (_, [datacenter]) => Some(((*datacenter).to_owned(), none())),
        (Lookup::Query { .. }, _) => None,
        (_, [datacenter, "dc"]) => Some(((*datacenter).to_owned(), none())),
        (
            Lookup::Service { .. } | Lookup::Node { .. } | Lookup::Virtual { .. } | Lookup::NonTerminal,
            [peer, "peer"],
        ) => Some((none(), (*peer).to_owned())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(name: &str, tag: Option<&str>) -> Lookup {
        Lookup::Service { name: name.to_owned(), tag: tag.map(str::to_owned) }
    }

    #[test]
    fn names_are_parsed_from_the_right() {
        let node = |name: &str| Lookup::Node { name: name.to_owned() };
        let cases = [
            ("web.service", Some((service("web", None), ""))),
            ("primary.web.service.dc2", Some((service("web", Some("primary")), "dc2"))),
            ("v1.2.web.service", Some((service("web", Some("v1.2")), ""))),
            ("WEB.Service.DC1.dc", Some((service("web", None), "dc1"))),
            ("_web._tcp.service", Some((service("web", None), ""))),
            ("_web._v1.service.dc1", Some((service("web", Some("v1")), "dc1"))),
            ("_web._tcp", Some((service("web", None), ""))),
            ("_web._tcp.dc1", Some((service("web", None), "dc1"))),
            ("a.b.c.node", Some((node("a.b.c"), ""))),
            ("192.168.1.164.node.beijing-c", Some((node("192.168.1.164"), "beijing-c"))),
            ("0a010203.addr", Some((Lookup::Addr { hex: "0a010203".into() }, ""))),
            ("x.0a010203.addr", None),
            ("my.query.name.query", Some((Lookup::Query { name: "my.query.name".into() }, ""))),
            ("_q._tcp.query", Some((Lookup::Query { name: "q".into() }, ""))),
            ("q.query.dc1.extra", None),
            ("web.service.default.ns.dc1.dc", None),
            ("service", Some((Lookup::NonTerminal, ""))),
            ("service.dc1.dc", Some((Lookup::NonTerminal, "dc1"))),
            ("query.dc1", Some((Lookup::NonTerminal, "dc1"))),
            ("addr.dc1", Some((Lookup::NonTerminal, "dc1"))),
            ("_tcp", Some((Lookup::NonTerminal, ""))),
            ("_tcp.dc1", Some((Lookup::NonTerminal, "dc1"))),
            ("dc1.dc", Some((Lookup::NonTerminal, "dc1"))),
            ("dc1", Some((Lookup::NonTerminal, "dc1"))),
            ("dc", Some((Lookup::NonTerminal, ""))),
            ("", Some((Lookup::NonTerminal, ""))),
            ("foo.bar", None),
        ];
        for (left, expected) in cases {
            let parsed = parse(left).map(|question| (question.lookup, question.datacenter));
            assert_eq!(parsed, expected.map(|(lookup, dc)| (lookup, dc.to_owned())), "{left}");
        }
    }

    #[test]
    fn longest_domain_wins_and_case_is_preserved() {
        let domains = ["consul", "my.consul"];
        assert_eq!(split_domain("web.service.Consul", &domains), Some(("web.service", "Consul")));
        assert_eq!(split_domain("web.service.my.consul", &domains), Some(("web.service", "my.consul")));
        assert_eq!(split_domain("consul", &domains), Some(("", "consul")));
        assert_eq!(split_domain("web.serviceconsul", &domains), None);
        assert_eq!(split_domain("example.org", &domains), None);
    }
}
