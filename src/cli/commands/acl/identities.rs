//! `-service-identity` and `-node-identity` (`spec/cli.md` 6).

use crate::Exit;
use tribune_client::acl::{NodeIdentity, ServiceIdentity};

/// Parses the values of `-service-identity`.
///
/// # Errors
/// Returns an error if a value is malformed.
pub(super) fn services(values: &[String]) -> Result<Vec<ServiceIdentity>, Exit> {
    values.iter().map(|text| service(text).map_err(Exit::error)).collect()
}

fn service(text: &str) -> Result<ServiceIdentity, String> {
    let (service_name, datacenters) = text.split_once(':').unwrap_or((text, ""));
    let datacenters: Vec<String> = match text.contains(':') {
        true => datacenters.split(',').map(str::to_owned).collect(),
        false => Vec::new(),
    };
    if service_name.is_empty() || datacenters.iter().any(|dc| dc.is_empty() || dc.contains(':')) {
        return Err(format!("Malformed -service-identity argument: {text:?}"));
    }
    Ok(ServiceIdentity { service_name: service_name.to_owned(), datacenters })
}

/// Parses the values of `-node-identity`.
///
/// # Errors
/// Returns an error if a value is malformed.
pub(super) fn nodes(values: &[String]) -> Result<Vec<NodeIdentity>, Exit> {
    values.iter().map(|text| node(text).map_err(Exit::error)).collect()
}

fn node(text: &str) -> Result<NodeIdentity, String> {
    match text.split_once(':') {
        Some((node_name, datacenter)) if !datacenter.contains(':') => {
            Ok(NodeIdentity { node_name: node_name.to_owned(), datacenter: datacenter.to_owned() })
        }
        _ => Err(format!("Malformed -node-identity argument: {text:?}")),
    }
}

/// Adds service identities, replacing any existing identity for the same service.
pub(super) fn add_services(existing: &mut Vec<ServiceIdentity>, more: Vec<ServiceIdentity>) {
    for identity in more {
        match existing.iter_mut().find(|old| old.service_name == identity.service_name) {
            Some(old) => *old = identity,
            None => existing.push(identity),
        }
    }
}

/// Adds node identities, skipping duplicates.
pub(super) fn add_nodes(existing: &mut Vec<NodeIdentity>, more: Vec<NodeIdentity>) {
    for identity in more {
        if !existing.contains(&identity) {
            existing.push(identity);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_may_be_limited_to_datacenters() {
        let whole = service("web").expect("an identity");
        assert_eq!((whole.service_name.as_str(), whole.datacenters.len()), ("web", 0));
        assert_eq!(service("web:a,b").expect("an identity").datacenters, ["a", "b"]);
        for bad in ["", ":", "web:", "web:a,", "web:a:b"] {
            assert_eq!(service(bad), Err(format!("Malformed -service-identity argument: {bad:?}")));
        }
    }

    #[test]
    fn a_node_has_exactly_one_datacenter() {
        let identity = node("n1:dc1").expect("an identity");
        assert_eq!((identity.node_name.as_str(), identity.datacenter.as_str()), ("n1", "dc1"));
        for bad in ["n1", "a:b:c"] {
            assert_eq!(node(bad), Err(format!("Malformed -node-identity argument: {bad:?}")));
        }
    }
}
