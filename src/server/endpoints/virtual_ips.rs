//! `Catalog.VirtualIPForService` and `Internal.AssignManualServiceVIPs`: virtual IPs of mesh
//! services (`spec/mesh.md` 15.1).

use crate::peering::peer_authorizer;
use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use tribune_acl::{Access, Resource};
use tribune_messages::requests::ServiceRequest;
use tribune_messages::virtual_ip::ManualVipsRequest;
use tribune_rpc::method::{CatalogVirtualIpForService, InternalAssignManualVips};
use tribune_state::{Command, Outcome, WatchSet};
use tribune_types::virtual_ip::{ManualVipsResponse, PeeredServiceName, ServiceVirtualIp};
use tribune_types::{Error, Result};

/// Maximum number of manual virtual IPs per service.
const MAX_MANUAL_VIPS: usize = 8;

impl Endpoint for CatalogVirtualIpForService {
    fn serve(server: &Server, args: ServiceRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            let authorizer = server.resolve(&args.query.token).await?;
            let authorizer = if args.peer_name.is_empty() { authorizer } else { peer_authorizer(&authorizer) };
            authorizer.check(Resource::Service, Access::Read, &args.service_name)?;
            let state = server.store().snapshot();
            let (_, found) = state.virtual_ip(&mut WatchSet::none(), &args.peer_name, &args.service_name);
            Ok(found.and_then(|row| row.address()).map(|address| address.to_string()).unwrap_or_default())
        })
    }
}

impl Endpoint for InternalAssignManualVips {
    fn serve(server: &Server, args: ManualVipsRequest) -> BoxFuture<'_, Result<ManualVipsResponse>> {
        Box::pin(async move {
            server.resolve(&args.token).await?.check(Resource::Mesh, Access::Write, "")?;
            let requested: BTreeSet<String> = args.manual_vips.into_iter().flatten().collect();
            if requested.len() > MAX_MANUAL_VIPS {
                let message =
                    format!("cannot associate more than {MAX_MANUAL_VIPS} manual virtual IPs with the same service");
                return Err(Error::new(message));
            }
            if let Some(bad) = requested.iter().find(|ip| ip.parse::<Ipv4Addr>().is_err()) {
                return Err(Error::new(format!("{bad:?} is not a valid IPv4 address")));
            }
            let service = PeeredServiceName::local(&args.service);
            let manual_ips = Some(requested.into_iter().collect());
            let assignment = ServiceVirtualIp { service, manual_ips, ..ServiceVirtualIp::default() };
            match server.apply(Command::ManualVirtualIps(assignment), "").await? {
                Outcome::ManualIps(response) => Ok(response),
                other => Err(Error::new(format!("unexpected response to a virtual IP assignment: {other:?}"))),
            }
        })
    }
}
