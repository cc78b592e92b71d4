//! WAN federation through mesh gateways (`spec/rpc.md` 14). Selects a gateway and opens a TLS
//! connection whose SNI names the server behind it.

use super::port::prepare;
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
const ATTEMPT: Duration = Duration::from_secs(4);

/// How long a gateway that failed is ordered last.
const AVOIDED: Duration = Duration::from_secs(30);

/// Wildcard node name that matches any server of a datacenter.
pub const ANY_NODE: &str = "*";

/// Mesh gateway addresses, each as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayAddresses {
    /// Gateways of the local datacenter.
    pub own: Vec<String>,
    /// Gateways of the primary datacenter, as reachable from other datacenters.
    pub primary: Vec<String>,
}

/// Connects servers to those of other datacenters through mesh gateways.
pub struct Gateways {
    tls: Arc<Configurator>,
    datacenter: String,
    primary_datacenter: String,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// Gateways listed in the federation states.
    stated: GatewayAddresses,
    /// Gateways of the primary datacenter from the configuration.
    configured: Vec<String>,
    /// Time of each gateway's last failure.
    failed: HashMap<String, Instant>,
}

impl Gateways {
    /// Creates the dialer for a server in `datacenter`.
    pub fn new(tls: Arc<Configurator>, datacenter: &str, primary_datacenter: &str) -> Gateways {
        let (datacenter, primary_datacenter) = (datacenter.to_owned(), primary_datacenter.to_owned());
        Gateways { tls, datacenter, primary_datacenter, known: Mutex::default() }
    }

    /// Returns whether servers of `datacenter` must be reached through gateways.
    pub fn lead_to(&self, datacenter: &str) -> bool {
        datacenter != self.datacenter
    }

    /// Replaces the gateways from the federation states. Returns whether they changed.
    pub fn update(&self, stated: GatewayAddresses) -> bool {
        let mut known = self.known.lock();
        let new = known.stated != stated;
        known.stated = stated;
        new
    }

    /// Replaces the configured gateways of the primary datacenter.
    pub fn configure(&self, primary: Vec<String>) {
        self.known.lock().configured = primary;
    }

    /// Returns the gateways to try for a datacenter, in order. Local gateways can route to any
    /// datacenter. Only the primary's gateways are also dialed directly, because a new datacenter
    /// has no gateways until it has contacted the primary.
    fn ways(&self, datacenter: &str) -> Vec<String> {
        let mut known = self.known.lock();
        known.failed.retain(|_, at| at.elapsed() < AVOIDED);
        let mut ways = known.stated.own.clone();
        ways.shuffle(&mut tribune_env::rng());
        if datacenter == self.primary_datacenter && self.datacenter != self.primary_datacenter {
            let mut direct: Vec<&String> = known.stated.primary.iter().chain(&known.configured).collect();
            direct.shuffle(&mut tribune_env::rng());
            for way in direct {
                if !ways.contains(way) {
                    ways.push(way.clone());
                }
            }
        }
        ways.sort_by_key(|way| known.failed.contains_key(way));
        ways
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
            let mut failure = Error::datacenter_away().text;
            for gateway in self.ways(datacenter) {
                let Some((config, name)) = self.tls.through_gateways(datacenter, node, protocol) else {
                    return Err("cannot dial via a mesh gateway when outgoing TLS is disabled".into());
                };
                let expected = name.to_str().into_owned();
                let connect = async {
                    let stream = TcpStream::connect_host(gateway.as_str()).await?;
                    prepare(&stream);
                    TlsConnector::from(config).connect(name, stream).await
                };
                let error = match timeout(ATTEMPT, connect).await {
                    Ok(Ok(stream)) => {
                        self.known.lock().failed.remove(&gateway);
                        return Ok(Box::new(stream) as AnyStream);
                    }
                    Ok(Err(error)) => super::error::io_text(&super::tls::worded(error, &expected)),
                    Err(_) => "i/o timeout".to_owned(),
                };
                failure = format!("dial {expected} through mesh gateway {gateway}: {error}");
                self.known.lock().failed.insert(gateway, Instant::now());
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
        gateways.update(GatewayAddresses { own: list(&["own:1"]), primary: list(&["primary:1"]) });
        gateways.configure(list(&["primary:1", "old:1"]));
        gateways
    }

    #[test]
    fn own_gateways_come_first_and_those_of_the_primary_help_out() {
        let secondary = gateways("dc2");
        let ways = secondary.ways("dc1");
        assert_eq!((ways[0].as_str(), ways.len()), ("own:1", 3));
        assert_eq!(secondary.ways("dc3"), ["own:1"]);
        assert_eq!(gateways("dc1").ways("dc2"), ["own:1"]);
        assert!(secondary.lead_to("dc1") && !secondary.lead_to("dc2"));
    }

    #[test]
    fn a_gateway_that_failed_is_tried_last() {
        let secondary = gateways("dc2");
        secondary.known.lock().failed.insert("own:1".into(), Instant::now());
        assert_eq!(secondary.ways("dc1")[2], "own:1");
    }

    #[tokio::test]
    async fn without_certificates_and_without_gateways_there_is_no_way() {
        let error = gateways("dc2").connect("dc1", ANY_NODE, 4).await.err();
        assert_eq!(error.as_deref(), Some("cannot dial via a mesh gateway when outgoing TLS is disabled"));
        let nowhere = Gateways::new(Arc::new(Configurator::plain()), "dc2", "dc1");
        let error = nowhere.connect("dc3", "a", 4).await.err();
        assert_eq!(error.as_deref(), Some("Remote DC has no server currently reachable"));
    }
}
