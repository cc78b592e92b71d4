//! Reads of imported data. The regular catalog endpoints run against the peer's catalog instead of
//! the local one.

use crate::endpoint::{Found, ReadContext, ReadEndpoint};
use tribune_acl::{Access, Authorizer, Base, Resource};
use tribune_messages::requests::*;
use tribune_types::Result;

/// A request with a peer name, which selects that peer's imported catalog instead of the local one.
pub trait PeerScoped: Clone {
    /// Returns the peer name, which is empty for the local cluster.
    fn peer(&self) -> &str;
    /// Returns a mutable reference to the peer name.
    fn peer_mut(&mut self) -> &mut String;
}

macro_rules! of_peer {
    ($($name:ident)*) => {$(
        impl PeerScoped for $name {
            fn peer(&self) -> &str {
                &self.peer_name
            }
            fn peer_mut(&mut self) -> &mut String {
                &mut self.peer_name
            }
        }
    )*};
}
of_peer!(DcRequest ServiceRequest NodeRequest StateRequest ServiceDumpRequest);

/// Returns the authorizer for imported data. ACL rules name only local services and nodes, so a
/// caller may read imported ones if it can read all local ones, or can write any service and so may
/// need them as upstreams.
pub fn peer_authorizer(authorizer: &Authorizer) -> Authorizer {
    let reads_all = |resource| authorizer.allows_all(resource, Access::Read);
    let may_read = authorizer.allows_any(Resource::Service, Access::Write)
        || (reads_all(Resource::Service) && reads_all(Resource::Node));
    Authorizer::from_base(authorizer.accessor(), if may_read { Base::Allow } else { Base::Deny })
}

/// Evaluates a read against a peer's catalog. Returns `None` if the request is for the local
/// cluster.
pub fn read_peer_catalog<M>(cx: &mut ReadContext<'_>, args: &M::Args) -> Option<Result<M::Reply>>
where
    M: ReadEndpoint,
    M::Args: PeerScoped,
{
    if args.peer().is_empty() {
        return None;
    }
    let mut args = args.clone();
    let peer = std::mem::take(args.peer_mut());
    let (catalog, authorizer) = (cx.state.peer_catalog(cx.watch, &peer), peer_authorizer(cx.authorizer));
    let mut peer_cx = ReadContext {
        server: cx.server,
        state: &catalog,
        watch: &mut *cx.watch,
        authorizer: &authorizer,
        found: Found::Rows,
        empty: false,
        filtered: false,
    };
    let reply = M::read(&mut peer_cx, &args);
    // Keep `filtered` if an earlier read of the local catalog has set it.
    (cx.found, cx.empty, cx.filtered) = (peer_cx.found, peer_cx.empty, cx.filtered || peer_cx.filtered);
    Some(reply)
}
