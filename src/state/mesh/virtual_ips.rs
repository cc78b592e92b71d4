//! Virtual IP allocation for transparent proxies. Each mesh service gets one, from the free list or
//! else from a counter (`spec/semantics.md` 5.6).

use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::{Rows, Tables, Writer};
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_mesh::{Entries, Kind};
use tribune_types::Index;
use tribune_types::virtual_ip::*;

/// The highest offset in the virtual IP range.
const MAX_OFFSET: u32 = 0x0fff_fffd;

/// The virtual IP tables.
#[derive(Clone, Default)]
pub struct VirtualIps {
    /// Assigned virtual IPs, by peer and service name.
    pub services: Rows<Arc<ServiceVirtualIp>>,
    /// Released offsets, keyed by their big-endian bytes.
    pub free: Rows<u32>,
    /// The highest offset allocated so far; 0 for none.
    pub counter: u32,
}

/// Returns whether a config entry of this kind and name gives its service a virtual IP.
pub fn names_a_service(kind: Kind, name: &str) -> bool {
    match kind {
        Kind::ServiceDefaults | Kind::ServiceRouter | Kind::ServiceSplitter | Kind::ServiceResolver => true,
        Kind::ServiceIntentions => !name.contains('*'),
        _ => false,
    }
}

impl Tables {
    /// Returns whether any instance, gateway or config entry still refers to this service.
    fn is_in_mesh(&self, name: &str) -> bool {
        self.service_exists(name)
            || self.has_endpoint(name)
            || self.is_gateway_linked(name)
            || Kind::ALL.iter().any(|kind| names_a_service(*kind, name) && self.named(*kind, name).is_some())
    }
}

impl Writer {
    /// Returns the offset of a service's virtual IP, allocating one if needed. Returns `None` for
    /// an empty name.
    ///
    /// # Errors
    /// Returns an error if the range is exhausted.
    pub fn assign_virtual_ip(&mut self, name: &str) -> Result<Option<u32>, VirtualIpsExhausted> {
        if name.is_empty() {
            return Ok(None);
        }
        if let Some(slot) = self.tables.virtual_ips.services.get(&join(&[&self.peer, name])) {
            return Ok(decode_offset(&slot.value.ip));
        }
        let ips = &mut self.tables.virtual_ips;
        let free = ips.free.iter().next().map(|slot| slot.value);
        let offset = match free {
            Some(offset) => {
                ips.free.remove(&offset.to_be_bytes());
                offset
            }
            None if ips.counter >= MAX_OFFSET => {
                return Err(VirtualIpsExhausted);
            }
            None => {
                ips.counter += 1;
                ips.counter
            }
        };
        self.put_virtual_ip(ServiceVirtualIp {
            service: PeeredServiceName::new(name, &self.peer),
            ip: encode_offset(offset),
            create_index: self.index,
            modify_index: self.index,
            ..ServiceVirtualIp::default()
        });
        Ok(Some(offset))
    }

    /// Releases a service's virtual IP if nothing refers to the service any more.
    pub fn release_virtual_ip(&mut self, name: &str) {
        let key = join(&[&self.peer, name]);
        if !self.tables.virtual_ips.services.contains(&key) || self.tables.is_in_mesh(name) {
            return;
        }
        let row = self.tables.virtual_ips.services.remove(&key);
        if let Some(offset) = row.and_then(|slot| decode_offset(&slot.value.ip)) {
            self.tables.virtual_ips.free.insert(Slot::new(&offset.to_be_bytes(), offset));
        }
        self.bump_table(Table::ServiceVirtualIps);
    }

    /// Stores an assignment unchanged.
    pub fn put_virtual_ip(&mut self, row: ServiceVirtualIp) {
        self.bump_table(Table::ServiceVirtualIps);
        let key = join(&[&row.service.peer, row.service.name()]);
        self.tables.virtual_ips.services.insert(Slot::new(&key, Arc::new(row)));
    }

    /// Restores a free virtual IP, or the counter, from a snapshot.
    pub fn put_free_virtual_ip(&mut self, row: &FreeVirtualIp) {
        let Some(offset) = decode_offset(&row.ip) else { return };
        match row.is_counter {
            true => self.tables.virtual_ips.counter = offset,
            false => drop(self.tables.virtual_ips.free.insert(Slot::new(&offset.to_be_bytes(), offset))),
        }
    }

    /// Sets a service's manual virtual IPs and unassigns them from any other service.
    pub fn assign_manual_ips(&mut self, request: &ServiceVirtualIp) -> Outcome {
        let key = join(&[&request.service.peer, request.service.name()]);
        let Some(row) = self.tables.virtual_ips.services.get(&key).map(|slot| slot.value.clone()) else {
            return Outcome::ManualIps(ManualVipsResponse::default());
        };
        let requested_ips: Vec<String> = request.manual_ips.clone().unwrap_or_default();
        let has_requested_ip =
            |row: &ServiceVirtualIp| row.manual_ips.iter().flatten().any(|ip| requested_ips.contains(ip));
        let others = self.tables.virtual_ips.services.iter().map(|slot| &slot.value);
        let others: Vec<_> =
            others.filter(|other| !Arc::ptr_eq(other, &row) && has_requested_ip(other)).cloned().collect();
        let mut unassigned = Vec::new();
        for other in others {
            let mut other = ServiceVirtualIp { modify_index: self.index, ..ServiceVirtualIp::clone(&other) };
            other.manual_ips.iter_mut().for_each(|ips| ips.retain(|ip| !requested_ips.contains(ip)));
            unassigned.push(other.service.clone());
            self.put_virtual_ip(other);
        }
        let manual_ips = Some(requested_ips);
        self.put_virtual_ip(ServiceVirtualIp { manual_ips, modify_index: self.index, ..ServiceVirtualIp::clone(&row) });
        let unassigned_from = (!unassigned.is_empty()).then_some(unassigned);
        Outcome::ManualIps(ManualVipsResponse { found: true, unassigned_from })
    }
}

impl Snapshot {
    /// Returns the virtual IPs of a service. `peer` is empty for a local service.
    pub fn virtual_ip(&self, ws: &mut WatchSet, peer: &str, name: &str) -> (Index, Option<Arc<ServiceVirtualIp>>) {
        ws.watch_table(Table::ServiceVirtualIps);
        let found = self.tables().virtual_ips.services.get(&join(&[peer, name]));
        (self.tables().indexes.table(Table::ServiceVirtualIps), found.map(|slot| slot.value.clone()))
    }
}

/// Every virtual IP in the range is assigned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot allocate any more unique service virtual IPs")]
pub struct VirtualIpsExhausted;
