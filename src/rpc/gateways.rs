//! WAN federation through mesh gateways (`spec/rpc.md` 14). Selects a gateway and opens a TLS
//! connection whose SNI names the server behind it.

use super::port::set_socket_options;
use super::security::AnyStream;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tribune_env::net::TcpStream;
use tribune_tls::{Configurator, native_protocol};
use tribune_types::Error;

/// Timeout for connecting through one gateway before trying the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a gateway that failed is ordered last.
const FAILURE_PENALTY: Duration = Duration::from_secs(30);

/// Wildcard node name that matches any server of a datacenter.
pub const ANY_NODE: &str = "*";

/// Mesh gateway addresses, each as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayAddresses {
    /// Gateways of the local datacenter.
    pub local: Vec<String>,
    /// Gateways of the primary datacenter, as reachable from other datacenters.
    pub primary: Vec<String>,
}

/// Connects servers to those of other datacenters through mesh gateways.
pub struct Gateways {
    tls: Arc<Configurator>,
    datacenter: String,
    primary_datacenter: String,
    state: Mutex<GatewayState>,
}

#[derive(Default)]
struct GatewayState {
    /// Gateways listed in the federation states.
    federated: GatewayAddresses,
    /// Gateways of the primary datacenter from the configuration.
    configured: Vec<String>,
    /// Time of each gateway's last failure.
    failed: HashMap<String, Instant>,
}

impl Gateways {
    /// Creates the dialer for a server in `datacenter`.
    pub fn new(tls: Arc<Configurator>, datacenter: &str, primary_datacenter: &str) -> Gateways {
        let (datacenter, primary_datacenter) = (datacenter.to_owned(), primary_datacenter.to_owned());
        Gateways { tls, datacenter, primary_datacenter, state: Mutex::default() }
    }

    /// Returns whether servers of `datacenter` must be reached through gateways.
    pub fn routes_to(&self, datacenter: &str) -> bool {
        datacenter != self.datacenter
    }

    /// Replaces the gateways from the federation states. Returns whether they changed.
    pub fn update(&self, federated: GatewayAddresses) -> bool {
        let mut state = self.state.lock();
        let is_changed = state.federated != federated;
        state.federated = federated;
        is_changed
    }

    /// Replaces the configured gateways of the primary datacenter.
    pub fn configure(&self, primary: Vec<String>) {
        self.state.lock().configured = primary;
    }

    /// Returns the gateways to try for a datacenter, in order. Local gateways can route to any
    /// datacenter. Only the primary's gateways are also dialed directly, because a new datacenter
    /// has no gateways until it has contacted the primary.
    fn candidates(&self, datacenter: &str) -> Vec<String> {
        let mut state = self.state.lock();
        state.failed.retain(|_, at| at.elapsed() < FAILURE_PENALTY);
        let mut candidates = state.federated.local.clone();
        candidates.shuffle(&mut tribune_env::rng());
        if datacenter == self.primary_datacenter && self.datacenter != self.primary_datacenter {
            let mut direct: Vec<&String> = state.federated.primary.iter().chain(&state.configured).collect();
            direct.shuffle(&mut tribune_env::rng());
            for gateway in direct {
                if !candidates.contains(gateway) {
                    candidates.push(gateway.clone());
                }
            }
        }
        candidates.sort_by_key(|gateway| state.failed.contains_key(gateway));
        candidates
    }

    /// Connects to a server, or to [`ANY_NODE`], for the protocol with type byte `kind`. The
    /// protocol is negotiated by ALPN, so the byte is not sent.
    ///
    /// # Errors
    /// Returns the last failure if no gateway could reach the server.
    pub fn connect<'a>(
        &'a self,
        datacenter: &'a str,
        node: &'a str,
        kind: u8,
    ) -> BoxFuture<'a, Result<AnyStream, String>> {
        Box::pin(async move {
            let protocol = native_protocol(kind)
                .ok_or_else(|| format!("rpc type {kind} cannot be routed through a mesh gateway"))?;
            let node = if node == ANY_NODE { "" } else { node };
            let mut failure = Error::datacenter_unreachable().message;
            for gateway in self.candidates(datacenter) {
                let Some((config, name)) = self.tls.through_gateways(datacenter, node, protocol) else {
                    return Err("cannot dial via a mesh gateway when outgoing TLS is disabled".into());
                };
                let expected = name.to_str().into_owned();
                let connect = async {
                    let stream = TcpStream::connect_host(gateway.as_str()).await?;
                    set_socket_options(&stream);
                    TlsConnector::from(config).connect(name, stream).await
                };
                let error = match timeout(CONNECT_TIMEOUT, connect).await {
                    Ok(Ok(stream)) => {
                        self.state.lock().failed.remove(&gateway);
                        return Ok(Box::new(stream) as AnyStream);
                    }
                    Ok(Err(error)) => super::error::io_message(&super::tls::to_go_error(error, &expected)),
                    Err(_) => "i/o timeout".to_owned(),
                };
                failure = format!("dial {expected} through mesh gateway {gateway}: {error}");
                self.state.lock().failed.insert(gateway, Instant::now());
            }
            Err(failure)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateways(datacenter: &str) -> Gateways {
        let gateways = Gateways::new(Arc::new(Configurator::plain()), datacenter, "dc1");
        let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        gateways.update(GatewayAddresses { local: list(&["own:1"]), primary: list(&["primary:1"]) });
        gateways.configure(list(&["primary:1", "old:1"]));
        gateways
    }

    #[test]
    fn local_gateways_are_tried_before_those_of_the_primary() {
        let secondary = gateways("dc2");
        let candidates = secondary.candidates("dc1");
        assert_eq!((candidates[0].as_str(), candidates.len()), ("own:1", 3));
        assert_eq!(secondary.candidates("dc3"), ["own:1"]);
        assert_eq!(gateways("dc1").candidates("dc2"), ["own:1"]);
        assert!(secondary.routes_to("dc1") && !secondary.routes_to("dc2"));
    }

    #[test]
    fn a_gateway_that_failed_is_tried_last() {
        let secondary = gateways("dc2");
        secondary.state.lock().failed.insert("own:1".into(), Instant::now());
        assert_eq!(secondary.candidates("dc1")[2], "own:1");
    }

    #[tokio::test]
    async fn connect_fails_without_tls_or_gateways() {
        let error = gateways("dc2").connect("dc1", ANY_NODE, 4).await.err();
        assert_eq!(error.as_deref(), Some("cannot dial via a mesh gateway when outgoing TLS is disabled"));
        let nowhere = Gateways::new(Arc::new(Configurator::plain()), "dc2", "dc1");
        let error = nowhere.connect("dc3", "a", 4).await.err();
        assert_eq!(error.as_deref(), Some("Remote DC has no server currently reachable"));
    }
}
