//! Holds the active TLS configurations and swaps them on reload.

use super::clients::Alpn;
use super::ports::{AutoTls, Incoming, Ports, for_peers};
use super::settings::Settings;
use super::{Certificate, ConfigError, Identity, NotAServer, ProtocolError, VerifyError, verify};
use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use std::net::IpAddr;
use std::sync::Arc;

/// Holds the TLS configurations of all ports. Listeners and dialers fetch one per connection, so a
/// reload affects new connections but not open ones.
pub struct Configurator {
    ports: ArcSwap<Ports>,
    /// Certificates received from the servers. The lock also serializes updates.
    auto: Mutex<AutoTls>,
    /// The certificate presented to cluster peers on the gRPC port. It is renewed independently of
    /// the other configurations.
    peering: ArcSwapOption<Peering>,
}

/// The peering server name and its certificate.
struct Peering {
    name: String,
    identity: Identity,
    config: Option<Arc<ServerConfig>>,
}

/// A validated configuration that has not been applied yet.
pub struct Prepared(Ports);

impl Configurator {
    /// Loads the certificates and keys named in `settings`.
    ///
    /// # Errors
    /// Returns Consul's error message if a file is invalid or the settings are inconsistent.
    pub fn new(settings: Settings) -> Result<Configurator, ConfigError> {
        let auto = AutoTls::default();
        let ports = Ports::build(settings, &auto)?;
        Ok(Configurator {
            ports: ArcSwap::from_pointee(ports),
            auto: Mutex::new(auto),
            peering: ArcSwapOption::empty(),
        })
    }

    /// Creates a configurator with TLS disabled.
    pub fn plain() -> Configurator {
        Configurator::new(Settings::default()).expect("no files are read without settings")
    }

    /// Loads and validates new settings, to be activated with [`Configurator::apply`].
    ///
    /// # Errors
    /// Returns the same errors as [`Configurator::new`]. The active configuration is unchanged.
    pub fn prepare(&self, settings: Settings) -> Result<Prepared, ConfigError> {
        Ports::build(settings, &self.auto.lock()).map(Prepared)
    }

    /// Activates a prepared configuration.
    pub fn apply(&self, change: Prepared) {
        self.ports.store(Arc::new(change.0));
        if let Some(peering) = self.peering.load_full() {
            // If the new settings do not work with the peering certificate, keep its old
            // configuration.
            let _ = self.serve_peers(&peering.name, peering.identity.clone());
        }
    }

    /// Sets the certificate presented on the gRPC port to cluster peers that send `name` as SNI.
    ///
    /// # Errors
    /// Returns an error if a TLS configuration cannot be built for the certificate.
    pub fn serve_peers(&self, name: &str, identity: Identity) -> Result<(), ConfigError> {
        let config = for_peers(&self.ports.load().settings, &identity)?;
        self.peering.store(Some(Arc::new(Peering { name: name.to_owned(), identity, config })));
        Ok(())
    }

    /// Updates the certificates received from the servers and rebuilds all configurations.
    ///
    /// # Errors
    /// Returns the same errors as [`Configurator::new`]. The active configuration is then
    /// unchanged.
    pub fn update_auto(&self, change: impl FnOnce(&mut AutoTls)) -> Result<(), ConfigError> {
        let mut auto = self.auto.lock();
        let mut next = auto.clone();
        change(&mut next);
        let ports = Ports::build(self.ports.load().settings.clone(), &next)?;
        self.ports.store(Arc::new(ports));
        *auto = next;
        Ok(())
    }

    /// Returns the configuration for incoming HTTPS connections.
    pub fn https(&self) -> Incoming {
        self.ports.load().https.clone()
    }

    /// Returns the configuration for incoming gRPC TLS connections.
    pub fn grpc(&self) -> Incoming {
        self.ports.load().grpc.clone()
    }

    /// Returns the TLS configuration for a gRPC connection whose SNI is the peering server name, or
    /// `None` for any other name. It requests no client certificate, so such a connection may reach
    /// only the peer stream service.
    pub fn grpc_for_peers(&self, name: Option<&str>) -> Option<Arc<ServerConfig>> {
        let peering = self.peering.load();
        let matching = peering.as_ref().filter(|entry| name.is_some_and(|name| name.eq_ignore_ascii_case(&entry.name)));
        matching.and_then(|entry| entry.config.clone())
    }

    /// Returns the configuration for RPC connections that start with the TLS type byte, and whether
    /// TLS is required.
    pub fn internal_rpc(&self) -> Incoming {
        self.ports.load().internal_rpc.incoming.clone()
    }

    /// Returns the configuration for agents that connect without a certificate to request one.
    pub fn insecure_incoming(&self) -> Option<Arc<ServerConfig>> {
        self.ports.load().internal_rpc.insecure_incoming.clone()
    }

    /// Returns the configuration for native TLS on the RPC port, which uses ALPN instead of type
    /// bytes.
    pub fn native(&self) -> Option<Arc<ServerConfig>> {
        self.ports.load().internal_rpc.native.clone()
    }

    /// Returns the client configuration and expected name for dialing a server, or `None` for
    /// plaintext. An empty `datacenter` means the local one.
    pub fn outgoing(&self, datacenter: &str, address: IpAddr) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let ports = self.ports.load();
        let config = ports.internal_rpc.outgoing.clone()?;
        Some((config, ports.expected_name(datacenter, address)))
    }

    /// Returns the client configuration and expected name for dialing a server in another
    /// datacenter through mesh gateways. An empty `node` accepts any server. Returns `None` without
    /// a certificate and a CA.
    pub fn through_gateways(
        &self,
        datacenter: &str,
        node: &str,
        protocol: &str,
    ) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let ports = self.ports.load();
        let mut config = ClientConfig::clone(ports.internal_rpc.through_gateways.as_ref()?);
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let name = ports.settings.server_name(datacenter);
        let name = if node.is_empty() { name } else { format!("{node}.{name}") };
        Some((Arc::new(config), ServerName::try_from(name).ok()?))
    }

    /// Checks that this agent's certificate, if it has one, would pass `verify_server_hostname` as
    /// a server of its datacenter.
    ///
    /// # Errors
    /// Returns the verification error that other servers would report.
    pub fn verify_own_server_cert(&self) -> Result<(), VerifyError> {
        let ports = self.ports.load();
        let name = ports.settings.server_name(&ports.settings.datacenter);
        let verify_identity =
            |identity: &Identity| verify::verify_role(&identity.cert, &ports.internal_rpc.role_roots, &name);
        ports.identity.as_ref().map_or(Ok(()), verify_identity)
    }

    /// Returns whether the chain leads to an operator-configured CA, as opposed to only the Connect
    /// CA, which also signs for agents.
    pub fn is_from_operator(&self, chain: &[Certificate]) -> bool {
        verify::verify_client_chain(chain, &self.ports.load().internal_rpc.role_roots, "").is_ok()
    }

    /// Returns the client configuration and expected name for requesting the first certificate from
    /// a local server. Returns `None` unless `auto_encrypt` or `auto_config` is enabled.
    pub fn bootstrap_outgoing(&self, address: IpAddr) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let ports = self.ports.load();
        let config = ports.internal_rpc.bootstrap_outgoing.clone()?;
        Some((config, ports.expected_name("", address)))
    }

    /// Returns whether the first certificate request cannot verify the server because no CA is
    /// configured.
    pub fn is_bootstrap_unverified(&self) -> bool {
        self.ports.load().internal_rpc.bootstrap_unverified
    }

    /// Returns the name in the certificates of a datacenter's servers.
    pub fn server_name(&self, datacenter: &str) -> String {
        self.ports.load().settings.server_name(datacenter)
    }

    /// Checks that a client may use server-only RPCs. With `verify_incoming` and
    /// `verify_server_hostname`, it needs a server certificate. With `verify_incoming` on a server
    /// that issues agent certificates, it needs one from an operator-configured CA. Otherwise every
    /// client is allowed.
    ///
    /// # Errors
    /// Returns Consul's error message if the chain is rejected (`spec/acl-and-tls.md` 14.3).
    pub fn authorize_server(&self, chain: &[Certificate]) -> Result<(), NotAServer> {
        let ports = self.ports.load();
        let rpc = &ports.internal_rpc;
        let name = ports.settings.server_name(&ports.settings.datacenter);
        let verified = match (rpc.verify_role, ports.settings.allows_auto && rpc.incoming.verify) {
            (true, _) => verify::verify_role(chain, &rpc.role_roots, &name),
            (false, true) => verify::verify_client_chain(chain, &rpc.role_roots, &name).map(drop),
            (false, false) => Ok(()),
        };
        verified.map_err(|source| NotAServer { name, source })
    }

    /// Returns the client configuration and default server name for a health check, or `None`
    /// unless `enable_agent_tls_for_checks` is set.
    pub fn for_check(
        &self,
        skip_verify: bool,
        alpn: Alpn,
    ) -> Option<Result<(Arc<ClientConfig>, String), ProtocolError>> {
        let ports = self.ports.load();
        let clients = ports.checks.as_ref()?;
        let name = match ports.settings.tls.server_name.as_str() {
            "" => ports.settings.node_name.clone(),
            name => name.to_owned(),
        };
        Some(clients.get(skip_verify, alpn).map(|config| (config, name)))
    }

    /// Returns the certificate used for RPC.
    pub fn identity(&self) -> Option<Identity> {
        self.ports.load().identity.clone()
    }

    /// Returns the earliest expiry of the certificates in use as a Unix timestamp, or `None` if
    /// there are none.
    pub fn certificate_expiry(&self) -> Option<i64> {
        self.ports.load().expiry
    }

    /// Returns the CAs configured for RPC.
    pub fn manual_roots(&self) -> Vec<Certificate> {
        self.ports.load().internal_rpc.manual_roots.clone()
    }

    /// Returns the manually configured CAs that the servers sent to this agent.
    pub fn received_roots(&self) -> Vec<Certificate> {
        self.auto.lock().manual_roots.clone()
    }

    /// Returns whether server host names are verified.
    pub fn verifies_names(&self) -> bool {
        self.ports.load().internal_rpc.verify_name
    }
}
