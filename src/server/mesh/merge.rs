//! `?merge-central-config`: fills in unset fields of proxy registrations from config entries
//! (`spec/mesh.md` 3).

use crate::ReadContext;
use std::sync::Arc;
use tribune_mesh::budget::{Exceeded, MAX_REPEATED_BYTES};
use tribune_mesh::resolve::{check_size, config_request, merge, resolve};
use tribune_types::{CheckServiceNode, Index, NodeService, Result, ServiceNode};

/// Central configuration that each proxy in a response may have without counting towards
/// [`MAX_REPEATED_BYTES`], in bytes.
const FREE_BYTES_PER_PROXY: usize = 32 << 10;

/// A result row that contains a service registration.
pub(crate) trait Registered {
    /// Returns the registration if it is a proxy or gateway.
    fn proxy(&self) -> Option<NodeService>;
    /// Replaces the registration with the merged one.
    fn set_merged(&mut self, service: NodeService);
}

impl Registered for Arc<NodeService> {
    fn proxy(&self) -> Option<NodeService> {
        (!self.kind.is_empty()).then(|| NodeService::clone(self))
    }
    fn set_merged(&mut self, service: NodeService) {
        *self = Arc::new(service);
    }
}

impl Registered for CheckServiceNode {
    fn proxy(&self) -> Option<NodeService> {
        self.service.proxy()
    }
    fn set_merged(&mut self, service: NodeService) {
        self.service.set_merged(service);
    }
}

impl Registered for ServiceNode {
    /// Returns only the fields that merging needs. The others stay unchanged.
    fn proxy(&self) -> Option<NodeService> {
        (!self.service_kind.is_empty()).then(|| NodeService {
            kind: self.service_kind.clone(),
            service: self.service_name.clone(),
            proxy: self.service_proxy.clone(),
            ..NodeService::default()
        })
    }
    fn set_merged(&mut self, service: NodeService) {
        self.service_proxy = service.proxy;
    }
}

/// Merges central configuration into the rows, and raises `index` to the latest config entry
/// change.
pub(crate) fn merge_central_config<T: Registered>(
    cx: &mut ReadContext<'_>,
    index: &mut Index,
    rows: &mut [T],
) -> Result<()> {
    let mut repeated_bytes = 0;
    for row in rows {
        let Some(proxy) = row.proxy() else { continue };
        let request = config_request(&proxy);
        // The first proxy is always merged, however large its entries are.
        if repeated_bytes > MAX_REPEATED_BYTES {
            return Err(Exceeded::Repeated("the central configuration for each proxy").into());
        }
        let bytes = cx.state.with_config_entries(cx.watch, |entries| check_size(entries, &request)).1?;
        repeated_bytes += bytes.saturating_sub(FREE_BYTES_PER_PROXY);
        let (entries_index, (config, _)) = cx.state.with_config_entries(cx.watch, |entries| resolve(entries, &request));
        *index = entries_index.max(*index);
        row.set_merged(merge(&config, &proxy));
    }
    Ok(())
}
