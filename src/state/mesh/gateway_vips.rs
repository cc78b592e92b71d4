//! Virtual IPs of services behind terminating gateways. Gateway instances carry them as tagged
//! addresses (`spec/mesh.md` 15.1).

use crate::catalog::services::ServiceError;
use crate::mesh::virtual_ips::VirtualIpsExhausted;
use crate::storage::key::join;
use crate::storage::tables::{Tables, Writer};
use tribune_mesh::entries::TerminatingGateway;
use tribune_mesh::entries::parts::WILDCARD;
use tribune_mesh::{ConfigEntry, Entries, Kind};
use tribune_types::name::is_same;
use tribune_types::service::CONSUL_SERVICE;
use tribune_types::{NodeService, virtual_ip};

/// Returns the services that a terminating gateway's entry links to, with `*` unexpanded.
pub fn linked_services(entry: Option<&ConfigEntry>) -> Vec<String> {
    let gateway = entry.and_then(TerminatingGateway::of);
    gateway.iter().flat_map(|gateway| &gateway.services).map(|service| service.name.clone()).collect()
}

/// Returns whether an instance is a terminating gateway.
fn is_terminating_gateway(row: &NodeService) -> bool {
    row.kind == Kind::TerminatingGateway.name()
}

impl Tables {
    /// Returns whether any terminating gateway's entry names this service.
    pub fn is_gateway_linked(&self, name: &str) -> bool {
        let gateways = self.of_kind(Kind::TerminatingGateway);
        let mut services =
            gateways.iter().filter_map(|entry| TerminatingGateway::of(entry)).flat_map(|it| &it.services);
        services.any(|linked| is_same(&linked.name, name))
    }
}

impl Writer {
    /// Assigns a virtual IP to a non-mesh instance if a terminating gateway has a wildcard.
    pub fn assign_wildcard_vip(&mut self, row: &NodeService) -> Result<(), VirtualIpsExhausted> {
        if row.kind.is_empty() && row.service != CONSUL_SERVICE && self.tables.is_gateway_linked(WILDCARD) {
            self.assign_virtual_ip(&row.service)?;
        }
        Ok(())
    }

    /// Adds the virtual IPs of its linked services to a terminating gateway instance's tagged
    /// addresses.
    pub fn tag_gateway_vips(&mut self, row: &mut NodeService) -> Result<(), VirtualIpsExhausted> {
        let prefix = format!("{}:", virtual_ip::TAGGED);
        row.tagged_addresses.iter_mut().for_each(|tagged| tagged.retain(|name, _| !name.starts_with(&prefix)));
        if !is_terminating_gateway(row) {
            return Ok(());
        }
        let entry = self.tables.named(Kind::TerminatingGateway, &row.service);
        for name in linked_services(entry.as_deref()).iter().filter(|name| *name != WILDCARD) {
            if let Some(offset) = self.assign_virtual_ip(name)? {
                let address = virtual_ip::tagged(offset, row.port);
                row.tagged_addresses.get_or_insert_default().insert(format!("{prefix}{name}"), address);
            }
        }
        Ok(())
    }

    /// Updates virtual IPs and gateway instances after a terminating gateway's entry changed.
    /// `before` lists the previously linked services.
    pub fn refresh_gateway_vips(&mut self, gateway: &str, before: &[String]) -> Result<(), ServiceError> {
        let entry = self.tables.named(Kind::TerminatingGateway, gateway);
        for name in linked_services(entry.as_deref()) {
            let names = if name == WILDCARD { self.tables.terminating_wildcard_services() } else { vec![name] };
            names.iter().try_for_each(|name| self.assign_virtual_ip(name).map(drop))?;
        }
        // Releasing a virtual IP scans all gateways, so skip the services that this one still
        // links.
        let still_linked: std::collections::BTreeSet<String> = linked_services(entry.as_deref()).into_iter().collect();
        before.iter().filter(|name| !still_linked.contains(*name)).for_each(|name| self.release_virtual_ip(name));
        let rows = self.tables.services_by_name.iter_prefix(&join(&[gateway]));
        let rows = rows.filter(|slot| is_terminating_gateway(&slot.value));
        let rows: Vec<_> = rows.map(|slot| (self.tables.node_of(slot, 1).node.clone(), slot.value.clone())).collect();
        rows.iter().try_for_each(|(node, row)| self.ensure_service(node, row))
    }
}
