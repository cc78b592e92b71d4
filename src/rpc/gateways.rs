//! The way to servers of other datacenters through mesh gateways (`spec/rpc.md` 14): which gateway is taken, and TLS that names
//! the server behind it.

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

/// What one gateway is given to bring a connection about, before the next is tried.
const ATTEMPT: Duration = Duration::from_secs(4);

/// How long a gateway that failed is tried after all others.
const AVOIDED: Duration = Duration::from_secs(30);

/// Stands for any server of a datacenter.
pub const ANY_NODE: &str = "*";

/// Gateways by where they are, each as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayAddresses {
    /// Those of this datacenter.
    pub own: Vec<String>,
    /// Those of the primary datacenter, as seen from others.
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
    /// What the federation states say.
    stated: GatewayAddresses,
    /// Those of the primary datacenter, as the configuration has them.
    configured: Vec<String>,
    /// When a gateway failed last.
    failed: HashMap<String, Instant>,
}

impl Gateways {
    /// For a server of this datacenter.
    pub fn new(tls: Arc<Configurator>, datacenter: &str, primary_datacenter: &str) -> Gateways {
        let (datacenter, primary_datacenter) = (datacenter.to_owned(), primary_datacenter.to_owned());
        Gateways { tls, datacenter, primary_datacenter, known: Mutex::default() }
    }

    /// Servers of this datacenter are reached through gateways only.
    pub fn lead_to(&self, datacenter: &str) -> bool {
        datacenter != self.datacenter
    }

    /// Takes over what the federation states say now; true when that is new.
    pub fn update(&self, stated: GatewayAddresses) -> bool {
        let mut known = self.known.lock();
        let new = known.stated != stated;
        known.stated = stated;
        new
    }

    /// Takes over where the configuration finds gateways of the primary datacenter now.
    pub fn configure(&self, primary: Vec<String>) {
        self.known.lock().configured = primary;
    }

    /// The gateways that lead to a datacenter in the order in which they are tried. The own ones know all others. Only the primary
    /// datacenter is also asked for directly: a new datacenter has no gateways before it has heard of the primary.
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

    /// Connects to a server, or to [`ANY_NODE`], for the protocol with this type byte, which is not sent: the handshake names it.
    ///
    /// # Errors
    /// Why no gateway led there.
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
