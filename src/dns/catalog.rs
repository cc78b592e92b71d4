//! The [`Source`] implementation that queries the catalog through an agent.

use super::empty_non_terminals::NonTerminalCache;
use super::settings::Settings;
use super::source::{Endpoints, LookupScope, Source};
use arc_swap::ArcSwap;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_agent::Agent;
use tribune_messages::prepared_query::{PreparedQueryExecuteRequest, PreparedQueryExecuteResponse};
use tribune_messages::requests::{DcRequest, IndexedCheckServiceNodes, NodeRequest, ServiceRequest};
use tribune_rpc::method::{
    CatalogListNodes, CatalogNodeServices, CatalogServiceNodes, CatalogVirtualIpForService, HealthServiceNodes,
    PreparedQueryExecute, PreparedQueryList,
};
use tribune_server::{ReadEndpoint, any_read};
use tribune_types::{ErrorKind, Node, QueryOptions, QuerySource, Result};

/// Performs DNS lookups through an agent and picks up configuration reloads.
#[derive(Clone)]
pub struct AgentSource {
    agent: Agent,
    /// ACL token for lookups. `None` uses the agent's DNS token.
    token: Option<Arc<str>>,
    cached_settings: Arc<ArcSwap<CachedSettings>>,
    nodes: Arc<NonTerminalCache>,
    queries: Arc<NonTerminalCache>,
}

/// DNS settings and the configuration they were derived from.
struct CachedSettings {
    config: Arc<tribune_config::RuntimeConfig>,
    settings: Arc<Settings>,
}

impl AgentSource {
    /// Creates a source that uses the agent's DNS token.
    pub fn new(agent: Agent) -> Self {
        let config = agent.config();
        let settings = Arc::new(Settings::from_config(&config));
        let cached_settings = Arc::new(ArcSwap::from_pointee(CachedSettings { config, settings }));
        AgentSource { agent, token: None, cached_settings, nodes: Arc::default(), queries: Arc::default() }
    }

    /// Returns a source that performs lookups with `token`.
    pub fn with_token(&self, token: &str) -> AgentSource {
        // Start with empty caches, since the existing ones may hold names that this token cannot
        // read.
        AgentSource { token: Some(token.into()), nodes: Arc::default(), queries: Arc::default(), ..self.clone() }
    }

    fn options(&self, settings: &Settings) -> QueryOptions {
        QueryOptions {
            token: self.token.as_ref().map_or_else(|| self.agent.dns_token(), |token| token.to_string()),
            allow_stale: settings.dns.allow_stale,
            max_stale_duration: settings.dns.max_stale,
            use_cache: settings.dns.use_cache,
            max_age: settings.dns.cache_max_age,
            ..QueryOptions::default()
        }
    }

    /// Lists all rows in a datacenter. An empty name means the local one.
    async fn list_all<M: ReadEndpoint<Args = DcRequest>>(&self, datacenter: &str) -> Result<Arc<M::Reply>> {
        let args = |query| DcRequest { datacenter: datacenter.to_owned(), query, ..DcRequest::default() };
        self.read_with_max_stale::<M>(&self.settings(), args).await
    }

    /// Reads through the agent's cache if `dns_config.use_cache` is set. `args` builds each
    /// request.
    async fn read<M: ReadEndpoint>(&self, args: impl Fn(QueryOptions) -> M::Args) -> Result<Arc<M::Reply>> {
        let settings = self.settings();
        if settings.dns.use_cache {
            let cached = Box::pin(self.agent.cached::<M>(args(self.options(&settings))));
            return cached.await.map(|(value, _)| value.shared().body);
        }
        self.read_with_max_stale::<M>(&settings, args).await
    }

    /// Performs a read, and retries it without `stale` if the result exceeds `max_stale`.
    async fn read_with_max_stale<M: ReadEndpoint>(
        &self,
        settings: &Settings,
        args: impl Fn(QueryOptions) -> M::Args,
    ) -> Result<Arc<M::Reply>> {
        let request = |allow_stale| {
            self.agent.query(any_read::typed::<M>(args(QueryOptions { allow_stale, ..self.options(settings) })))
        };
        let mut response = request(settings.dns.allow_stale).await?;
        let limit = settings.dns.max_stale;
        if settings.dns.allow_stale && !limit.is_zero() && response.meta.last_contact > limit {
            tracing::warn!(target: "agent.dns", "Query results too stale, re-requesting");
            response = request(false).await?;
        }
        Ok(response.body.into_reply())
    }
}

impl Source for AgentSource {
    fn settings(&self) -> Arc<Settings> {
        let config = self.agent.config();
        let cached_settings = self.cached_settings.load();
        if Arc::ptr_eq(&cached_settings.config, &config) {
            return cached_settings.settings.clone();
        }
        let settings = Arc::new(Settings::from_config(&config));
        self.cached_settings.store(Arc::new(CachedSettings { config, settings: settings.clone() }));
        settings
    }

    async fn service(
        &self,
        scope: LookupScope<'_>,
        name: &str,
        tag: Option<&str>,
        endpoints: Endpoints,
    ) -> Result<Arc<IndexedCheckServiceNodes>> {
        let args = |query| ServiceRequest {
            datacenter: scope.datacenter.to_owned(),
            peer_name: scope.peer.to_owned(),
            service_name: name.to_owned(),
            service_tags: tag.map(str::to_owned).into_iter().collect(),
            tag_filter: tag.is_some(),
            connect: endpoints == Endpoints::Connect,
            ingress: endpoints == Endpoints::Ingress,
            query,
            ..ServiceRequest::default()
        };
        self.read::<HealthServiceNodes>(args).await
    }

    async fn virtual_ip(&self, peer: &str, name: &str) -> Result<Option<IpAddr>> {
        let args = ServiceRequest {
            service_name: name.to_owned(),
            peer_name: peer.to_owned(),
            query: self.options(&self.settings()),
            ..ServiceRequest::default()
        };
        Ok(self.agent.call::<CatalogVirtualIpForService>(args).await?.parse().ok())
    }

    async fn query(
        &self,
        datacenter: &str,
        name: &str,
        client: IpAddr,
    ) -> Result<Option<PreparedQueryExecuteResponse>> {
        let config = self.agent.config();
        let query_source = |node: &str, ip: String| QuerySource {
            datacenter: config.datacenter.clone(),
            node: node.to_owned(),
            ip,
            ..QuerySource::default()
        };
        let settings = self.settings();
        let mut args = PreparedQueryExecuteRequest {
            datacenter: datacenter.to_owned(),
            query_id_or_name: name.to_owned(),
            source: query_source("", client.to_canonical().to_string()),
            agent: query_source(&config.node_name, String::new()),
            query: self.options(&settings),
            ..PreparedQueryExecuteRequest::default()
        };
        let not_found_as_none = |response: Result<PreparedQueryExecuteResponse>| match response {
            Err(error) if error.is(ErrorKind::NotFound) => Ok(None),
            response => response.map(Some),
        };
        if args.query.use_cache {
            let found = self.agent.cached_call::<PreparedQueryExecute>(args).await;
            return not_found_as_none(found.map(|(value, _)| (*value.shared().body).clone()));
        }
        let found = not_found_as_none(self.agent.call::<PreparedQueryExecute>(args.clone()).await)?;
        let limit = settings.dns.max_stale;
        let too_old = |found: &PreparedQueryExecuteResponse| !limit.is_zero() && found.meta.last_contact > limit;
        if args.query.allow_stale && found.as_ref().is_some_and(too_old) {
            tracing::warn!(target: "agent.dns", "Query results too stale, re-requesting");
            args.query.allow_stale = false;
            return not_found_as_none(self.agent.call::<PreparedQueryExecute>(args).await);
        }
        Ok(found)
    }

    async fn node(&self, scope: LookupScope<'_>, name: &str) -> Result<Option<Arc<Node>>> {
        let args = |query| NodeRequest {
            datacenter: scope.datacenter.to_owned(),
            peer_name: scope.peer.to_owned(),
            node: name.to_owned(),
            query,
            ..NodeRequest::default()
        };
        let reply = self.read::<CatalogNodeServices>(args).await?;
        Ok(reply.node_services.as_ref().and_then(|services| services.node.clone()))
    }

    async fn has_nodes_below(&self, datacenter: &str, name: &str) -> Result<bool> {
        let list = async {
            let reply = self.list_all::<CatalogListNodes>(datacenter).await?;
            Ok(reply.nodes.iter().map(|node| node.node.clone()).collect::<Vec<_>>())
        };
        self.nodes.contains(datacenter, name, list).await
    }

    async fn has_queries_below(&self, datacenter: &str, name: &str) -> Result<bool> {
        let list = async {
            let reply = self.list_all::<PreparedQueryList>(datacenter).await?;
            Ok(reply.queries.iter().map(|query| query.name.clone()).collect::<Vec<_>>())
        };
        self.queries.contains(datacenter, name, list).await
    }

    async fn node_by_address(&self, address: IpAddr) -> Result<Option<Arc<Node>>> {
        let reply = self.list_all::<CatalogListNodes>("").await?;
        Ok(reply.nodes.iter().find(|node| node.address.parse() == Ok(address)).cloned())
    }

    async fn service_by_address(&self, address: IpAddr) -> Result<Option<(String, String)>> {
        let args = |query| ServiceRequest { service_address: address.to_string(), query, ..ServiceRequest::default() };
        let reply = self.read_with_max_stale::<CatalogServiceNodes>(&self.settings(), args).await?;
        let found = reply.service_nodes.iter().find(|row| row.service_address.parse() == Ok(address));
        Ok(found.map(|row| (row.service_name.clone(), row.datacenter.clone())))
    }
}
