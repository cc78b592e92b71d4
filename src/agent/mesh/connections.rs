//! Authorizes service mesh connections against intentions (`spec/mesh.md` 7, 8.2).

use crate::Agent;
use tribune_acl::DefaultPolicy;
use tribune_messages::mesh::{IndexedMeshPeers, IntentionQueryMatch, IntentionQueryRequest};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{IntentionMatch, InternalMeshPeers};
use tribune_server::Shared;
use tribune_types::{ErrorKind, QueryOptions, Result};

impl Agent {
    /// Returns whether `source` may connect to `target`, and the reason. An L7 intention counts as
    /// a denial, since it is decided per request.
    ///
    /// # Errors
    /// Returns an error if the servers are unreachable or the token cannot read the intentions.
    pub async fn may_connect(&self, domain: &str, source: &str, target: &str, token: String) -> Result<(bool, String)> {
        let peer = self.peer_by_trust_domain(domain, &token).await?;
        let request = IntentionQueryRequest {
            matching: Some(IntentionQueryMatch::new("destination", [target.to_owned()])),
            query: QueryOptions { token, ..QueryOptions::default() },
            ..IntentionQueryRequest::default()
        };
        let reply = self.call::<IntentionMatch>(request).await?;
        if let Some(rule) = reply.matches.iter().flatten().find(|rule| rule.is_from_peer(&peer, source)) {
            let (layer, allowed) = match rule.permissions.is_empty() {
                true => ("L4", rule.action == "allow"),
                false => ("L7", false),
            };
            return Ok((allowed, format!("Matched {layer} intention: {rule}")));
        }
        let (open, reason) = self.is_open_by_default();
        Ok((open, reason.to_owned()))
    }

    /// Returns the name of the peer with this trust domain, or an empty string for the local or an
    /// unknown domain.
    async fn peer_by_trust_domain(&self, domain: &str, token: &str) -> Result<String> {
        let query = QueryOptions { token: token.to_owned(), ..QueryOptions::default() };
        let response = self.mesh_peers(query).await?;
        let mut peers = response.iter().flat_map(|response| &response.body.peers);
        let matching = peers.find(|peer| peer.trust_domain.eq_ignore_ascii_case(domain));
        Ok(matching.map(|peer| peer.name.clone()).unwrap_or_default())
    }

    /// Returns the peer data that proxies need, or `None` from Consul servers, which do not have
    /// this RPC.
    pub(crate) async fn mesh_peers(&self, query: QueryOptions) -> Result<Option<Shared<IndexedMeshPeers>>> {
        match self.cached::<InternalMeshPeers>(DcRequest { query, ..DcRequest::default() }).await {
            Err(error) if error.is(ErrorKind::UnknownMethod) => Ok(None),
            result => Ok(Some(result?.0.shared())),
        }
    }

    /// Returns whether connections are allowed when no intention matches, and the reason.
    pub fn is_open_by_default(&self) -> (bool, &'static str) {
        let config = self.config();
        if !config.default_intention_policy.is_empty() {
            return (config.default_intention_policy == "allow", "Default intention policy");
        }
        let open = !config.acl.enabled || config.acl.default_policy == DefaultPolicy::Allow;
        (open, "Default behavior configured by ACLs")
    }
}
