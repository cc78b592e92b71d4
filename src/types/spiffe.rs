//! SPIFFE IDs of mesh certificates (`spec/mesh.md` 5).

use crate::name::folded;
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;
use tribune_codec::PATH_SEGMENT;

/// Returns the SNI that a peer's proxies use to reach a service of this trust domain. `peer` is the
/// local name of that peer.
pub fn peered_sni(service: &str, peer: &str, trust_domain: &str) -> String {
    format!("{service}.{DEFAULT}.{DEFAULT}.{peer}.external.{trust_domain}")
}

/// Encodes a service name for its SPIFFE URI. Names with non-ASCII letters are lowercased, so URIs
/// can be compared ignoring only ASCII case.
pub fn service_segment(service: &str) -> String {
    let name = if service.is_ascii() { Cow::Borrowed(service) } else { folded(service) };
    utf8_percent_encode(&name, PATH_SEGMENT).to_string()
}

/// The trust domain of an agent that does not know it yet.
pub const UNKNOWN_DOMAIN: &str = "unknown";

/// The only namespace and partition.
const DEFAULT: &str = "default";

/// Why a URI is not a SPIFFE ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpiffeError {
    /// The scheme is not `spiffe`.
    #[error("SPIFFE ID must have 'spiffe' scheme")]
    Scheme,
    /// The path of this URI names no service, agent, server or mesh gateway.
    #[error("SPIFFE ID is not in the expected format: {0}")]
    Format(String),
}

impl From<SpiffeError> for crate::Error {
    fn from(error: SpiffeError) -> Self {
        Self::new(error.to_string())
    }
}

/// The entity that a certificate identifies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    /// A service, by name.
    Service(String),
    /// An agent, by the name of its node.
    Agent(String),
    /// The servers of a datacenter.
    Server,
    /// The mesh gateways of a datacenter.
    MeshGateway,
}

/// `spiffe://<trust domain>/...`
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SpiffeId {
    /// Trust domain.
    pub host: String,
    /// Datacenter.
    pub datacenter: String,
    /// The identified entity.
    pub subject: Subject,
}

impl SpiffeId {
    /// Parses a SPIFFE URI.
    ///
    /// # Errors
    /// Returns an error if the scheme or the path is not that of a mesh identity.
    pub fn parse(uri: &str) -> Result<SpiffeId, SpiffeError> {
        let rest = uri.strip_prefix("spiffe://").ok_or(SpiffeError::Scheme)?;
        SpiffeId::parse_path(rest).ok_or_else(|| SpiffeError::Format(uri.to_owned()))
    }

    fn parse_path(rest: &str) -> Option<SpiffeId> {
        let parts: Vec<&str> = rest.split('/').collect();
        let (host, path) = match parts.split_first()? {
            (host, ["ap", DEFAULT, path @ ..]) => (host, path),
            (host, path) => (host, path),
        };
        let decode = |part: &str| {
            let decoded = percent_decode_str(part).decode_utf8().ok()?.into_owned();
            (!decoded.is_empty()).then_some(decoded)
        };
        let (datacenter, subject) = match path {
            ["ns", DEFAULT, "dc", datacenter, "svc", service] => (datacenter, Subject::Service(decode(service)?)),
            ["agent", "client", "dc", datacenter, "id", node] => (datacenter, Subject::Agent(decode(node)?)),
            ["agent", "server", "dc", datacenter] => (datacenter, Subject::Server),
            ["gateway", "mesh", "dc", datacenter] => (datacenter, Subject::MeshGateway),
            _ => return None,
        };
        Some(SpiffeId { host: (*host).to_owned(), datacenter: decode(datacenter)?, subject })
    }

    /// Formats the ID as a URI.
    pub fn uri(&self) -> String {
        let escaped = |part| utf8_percent_encode(part, PATH_SEGMENT);
        let (host, datacenter) = (&self.host, escaped(&self.datacenter));
        match &self.subject {
            Subject::Service(name) => {
                format!("spiffe://{host}/ns/{DEFAULT}/dc/{datacenter}/svc/{}", service_segment(name))
            }
            Subject::Agent(node) => format!("spiffe://{host}/agent/client/dc/{datacenter}/id/{}", escaped(node)),
            Subject::Server => format!("spiffe://{host}/agent/server/dc/{datacenter}"),
            Subject::MeshGateway => format!("spiffe://{host}/gateway/mesh/dc/{datacenter}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(subject: Subject) -> SpiffeId {
        SpiffeId { host: "unknown".into(), datacenter: "dc1".into(), subject }
    }

    #[test]
    fn ids_round_trip_through_their_uris() {
        for name in ["web-1", "a node", "a/b", "ä"] {
            for subject in [Subject::Agent(name.into()), Subject::Service(name.into())] {
                let id = id(subject);
                assert_eq!(SpiffeId::parse(&id.uri()), Ok(id));
            }
        }
        for subject in [Subject::Server, Subject::MeshGateway] {
            let id = id(subject);
            assert_eq!(SpiffeId::parse(&id.uri()), Ok(id));
        }
    }

    #[test]
    fn service_uri_is_unique_up_to_ascii_case() {
        // The last pair uses the Kelvin sign.
        for (name, other) in [("\u{c4}b", "\u{e4}B"), ("a b", "A B"), ("work", "wor\u{212a}")] {
            let uris = [name, other].map(|name| id(Subject::Service(name.into())).uri());
            assert!(uris[0].eq_ignore_ascii_case(&uris[1]), "{uris:?}");
        }
        assert!(id(Subject::Service("WEB".into())).uri().ends_with("/svc/WEB"));
    }

    #[test]
    fn the_only_partition_may_be_named() {
        let web = id(Subject::Service("web".into()));
        assert_eq!(web.uri(), "spiffe://unknown/ns/default/dc/dc1/svc/web");
        assert_eq!(SpiffeId::parse("spiffe://unknown/ap/default/ns/default/dc/dc1/svc/web"), Ok(web));
    }

    #[test]
    fn malformed_uris_are_rejected() {
        assert_eq!(SpiffeId::parse("https://a"), Err(SpiffeError::Scheme));
        for uri in [
            "spiffe://a",
            "spiffe://a/ns/other/dc/dc1/svc/web",
            "spiffe://a/ap/other/ns/default/dc/dc1/svc/web",
            "spiffe://a/ns/default/dc/dc1/svc/",
            "spiffe://a/agent/client/dc//id/n",
            "spiffe://a/agent/client/dc/dc1/id/",
            "spiffe://a/agent/client/dc/dc1/id/n/more",
            "spiffe://a/agent/server/dc/",
            "spiffe://a/agent/client/dc/dc1/id/%ff",
        ] {
            assert_eq!(SpiffeId::parse(uri), Err(SpiffeError::Format(uri.to_owned())));
        }
    }
}
