//! `-register`: the proxy is registered with the agent for as long as it runs (`spec/cli.md` 13.3).

use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{interval, timeout};
use tribune_client::{Body, Client, Error, Params, Path};
use tribune_types::{GoDuration, NodeService};

/// Error for `-register` when there is nothing to register.
pub const NOTHING_TO_REGISTER: &str =
    "Failed initializing registration: -register may only be specified with -service and -listen";

/// Interval between heartbeats. The check's TTL is three times as long.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit for deregistering at shutdown.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// A service registration to send to the agent.
pub struct Registration {
    id: String,
    body: Value,
}

/// A registration that is maintained until [`Registered::deregister`].
pub struct Registered {
    id: String,
    client: Client,
    task: JoinHandle<()>,
}

impl Registration {
    /// Builds a proxy's registration. `suffix` distinguishes several proxies of one service.
    pub fn new(proxy: &NodeService, suffix: Option<&str>) -> Registration {
        let id = suffix.map_or_else(|| proxy.id.clone(), |suffix| format!("{}-{suffix}", proxy.id));
        // A wildcard address cannot be advertised.
        let is_wildcard = proxy.address.parse::<IpAddr>().is_ok_and(|is_wildcard| is_wildcard.is_unspecified());
        let address = if is_wildcard { "" } else { proxy.address.as_str() };
        let body = json!({
            "Kind": proxy.kind, "ID": id, "Name": proxy.service, "Address": address, "Port": proxy.port,
            "Proxy": { "DestinationServiceName": proxy.proxy.destination_service_name },
            "Check": { "CheckID": check_id(&id), "Name": "proxy heartbeat", "Notes": "Built-in proxy will heartbeat this check", "TTL": "30s" },
        });
        Registration { id, body }
    }

    /// Builds a gateway's registration, which the agent removes after its check has been critical
    /// for `deregister_after`.
    pub fn gateway(gateway: &NodeService, deregister_after: GoDuration) -> Registration {
        let mut registration = Registration::new(gateway, None);
        let body = &mut registration.body;
        body["TaggedAddresses"] = json!(gateway.tagged_addresses);
        body["Meta"] = json!(gateway.meta);
        body["Proxy"] = json!({ "Config": gateway.proxy.config });
        body["Check"]["DeregisterCriticalServiceAfter"] = json!(deregister_after.to_string());
        registration
    }

    /// Builds the registration of an external gateway (Envoy). It sends no heartbeats, so it gets a
    /// TCP check.
    pub fn external_gateway(gateway: &NodeService, deregister_after: GoDuration) -> Registration {
        let mut registration = Registration::gateway(gateway, deregister_after);
        let host = if gateway.address.is_empty() { "127.0.0.1" } else { &gateway.address };
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        registration.body["Check"] = json!({
            "Name": format!("{} listening", gateway.kind), "TCP": format!("{host}:{}", gateway.port), "Interval": "10s",
            "DeregisterCriticalServiceAfter": deregister_after.to_string(),
        });
        registration
    }

    /// Registers the service once.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    pub async fn register(&self, client: &Client) -> Result<(), Error> {
        client.put("/v1/agent/service/register", Params::new(), Some(Body::json(&self.body))).await.map(drop)
    }

    /// Registers the service once it is listening, and again whenever the agent loses the
    /// registration.
    pub fn maintain(self, client: Client, listens: impl Future<Output = bool> + Send + 'static) -> Registered {
        let (id, heartbeat_client) = (self.id.clone(), client.clone());
        let task = tokio::spawn(async move {
            if !listens.await {
                return;
            }
            let (mut ticker, mut is_registered) = (interval(HEARTBEAT_INTERVAL), false);
            loop {
                ticker.tick().await;
                if let Err(error) = self.heartbeat(&heartbeat_client, &mut is_registered).await {
                    is_registered = false;
                    tracing::warn!(target: "proxy", service = self.id, %error, "Failed to register Consul service");
                }
            }
        });
        Registered { id, client, task }
    }

    async fn heartbeat(&self, client: &Client, is_registered: &mut bool) -> Result<(), Error> {
        let path = || Path::from("/v1/agent/check/pass").part(&check_id(&self.id));
        // A restarted agent may have lost the registration.
        if *is_registered && client.put(path(), Params::new(), None).await.is_ok() {
            return Ok(());
        }
        self.register(client).await?;
        *is_registered = true;
        client.put(path(), Params::new(), None).await.map(drop)
    }
}

/// Returns the ID of the proxy's TTL check.
fn check_id(id: &str) -> String {
    format!("{id}-ttl")
}

impl Registered {
    /// Deregisters the service.
    pub async fn deregister(self) {
        self.task.abort();
        let path = Path::from("/v1/agent/service/deregister").part(&self.id);
        let ended = timeout(DEREGISTER_TIMEOUT, self.client.put(path, Params::new(), None)).await;
        let error = match ended {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "request timed out".to_owned(),
        };
        tracing::warn!(target: "proxy", service = self.id, error, "service deregister failed");
    }
}
