//! `DiscoveryChain.Get` (`spec/mesh.md` 10).

use crate::ca::trust_domain;
use crate::endpoints::catalog::meta_at;
use crate::{Found, ReadContext, ReadEndpoint};
use tribune_acl::{Access, Resource};
use tribune_mesh::chain::{DiscoveryChainResponse, Request, compile};
use tribune_messages::mesh::DiscoveryChainRequest;
use tribune_rpc::method::DiscoveryChainGet;
use tribune_types::{Error, Result};

impl ReadEndpoint for DiscoveryChainGet {
    fn read(cx: &mut ReadContext<'_>, args: &DiscoveryChainRequest) -> Result<DiscoveryChainResponse> {
        cx.server.ca_settings()?;
        cx.authorizer.check(Resource::Service, Access::Read, &args.name)?;
        if args.name.is_empty() {
            return Err(Error::new("Must provide service name"));
        }
        let Some(ca_config) = cx.state.ca_config() else { return Err(Error::new("no cluster ca config setup")) };
        let datacenter = match args.evaluate_in_datacenter.as_str() {
            "" => cx.server.config().datacenter.clone(),
            datacenter => datacenter.to_owned(),
        };
        let (_, ips) = cx.state.virtual_ip(cx.watch, "", &args.name);
        let ips = ips.map(|ips| {
            [ips.address().iter().map(ToString::to_string).collect(), ips.manual_ips.clone().unwrap_or_default()]
        });
        let request = Request {
            service: args.name.clone(),
            datacenter,
            trust_domain: trust_domain(&ca_config.cluster_id),
            mesh_gateway: args.override_mesh_gateway.clone(),
            protocol: args.override_protocol.clone(),
            connect_timeout: args.override_connect_timeout,
            virtual_ips: ips.map_or_else(Default::default, |ips| ips.map(Some)),
        };
        let (index, chain) = cx.state.with_config_entries(cx.watch, |entries| compile(entries, &request));
        let chain = chain.map_err(|reason| Error::new(format!("failed to compile discovery chain: {reason}")))?;
        if chain.default && chain.protocol == "tcp" {
            cx.found = Found::Absent;
        }
        Ok(DiscoveryChainResponse { chain: Some(chain), meta: meta_at(index) })
    }
}
