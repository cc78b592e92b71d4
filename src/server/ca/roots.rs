//! `ConnectCA.Roots`: lists the trusted CA roots. Requires no ACL permission.

use super::provider::trust_domain;
use crate::endpoints::catalog::meta_at;
use crate::{ReadContext, ReadEndpoint};
use tribune_messages::ca::IndexedCaRoots;
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::ConnectCaRoots;
use tribune_types::Result;

impl ReadEndpoint for ConnectCaRoots {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedCaRoots> {
        cx.server.ca_settings()?;
        let (index, roots) = cx.state.ca_roots(cx.watch);
        let active = roots.iter().find(|root| root.active);
        let domain = cx.state.ca_config().map(|config| trust_domain(&config.cluster_id));
        Ok(IndexedCaRoots {
            active_root_id: active.map(|root| root.id.clone()).unwrap_or_default(),
            trust_domain: active.and(domain).unwrap_or_default(),
            roots,
            meta: meta_at(index),
        })
    }
}
