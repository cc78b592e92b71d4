//! Builds the rustls configurations of all ports from the settings and files, as one unit.

use super::clients::{Clients, Roots};
use super::settings::{Settings, TlsProtocol, provider_with, versions};
use super::verify::LenientVerifier;
use super::x509::ParsedCert;
use super::{Certificate, ConfigError, Identity, ProtocolError, pem};
use rustls::crypto::ring::Ticketer;
use rustls::pki_types::ServerName;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::net::IpAddr;
use std::sync::Arc;

/// ALPN protocols of the HTTPS port.
const HTTP: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// TLS material from `auto_encrypt` or `auto_config`: received from the servers on a client, or
/// known locally on a server that issues certificates.
#[derive(Clone, Default)]
pub struct AutoTls {
    /// The certificate issued by the servers.
    pub identity: Option<Identity>,
    /// Roots of the Connect CA.
    pub connect_roots: Vec<Certificate>,
    /// CAs that are configured manually on the servers.
    pub manual_roots: Vec<Certificate>,
    /// Whether to verify server host names.
    pub verify_server_hostname: bool,
}

/// The TLS configuration of one listener.
#[derive(Clone)]
pub struct Incoming {
    /// The server configuration, or `None` if there is no certificate.
    pub tls: Option<Arc<ServerConfig>>,
    /// Whether connections must use mTLS.
    pub verify: bool,
}

/// The TLS configurations for the RPC port.
pub(super) struct InternalRpc {
    pub incoming: Incoming,
    /// Accepts agents without a client certificate, so that they can request one.
    pub insecure_incoming: Option<Arc<ServerConfig>>,
    /// Native TLS, which uses ALPN instead of a type byte. Requires a CA.
    pub native: Option<Arc<ServerConfig>>,
    /// Dials servers to request the first certificate. `None` without auto TLS.
    pub bootstrap_outgoing: Option<Arc<ClientConfig>>,
    /// Whether that request cannot verify the server because no CA is known.
    pub bootstrap_unverified: bool,
    /// Dials servers. `None` means plaintext.
    pub outgoing: Option<Arc<ClientConfig>>,
    /// Dials servers in other datacenters through mesh gateways, always verifying their names.
    /// `None` without a certificate and a CA.
    pub through_gateways: Option<Arc<ClientConfig>>,
    /// Whether outgoing connections verify the server's host name.
    pub verify_name: bool,
    /// The CAs trusted to issue server certificates.
    pub role_roots: Arc<RootCertStore>,
    /// Whether incoming server-only RPCs require a server certificate.
    pub verify_role: bool,
    /// The manually configured CAs.
    pub manual_roots: Vec<Certificate>,
}

/// The TLS configurations of all ports.
pub(super) struct Ports {
    pub settings: Settings,
    pub internal_rpc: InternalRpc,
    pub https: Incoming,
    pub grpc: Incoming,
    /// Client configurations for health checks, if `enable_agent_tls_for_checks` is set.
    pub checks: Option<Clients>,
    /// The certificate used for RPC.
    pub identity: Option<Identity>,
    /// The earliest expiry of the certificates in use, as a Unix timestamp.
    pub expiry: Option<i64>,
}

/// Returns a certificate's expiry as a Unix timestamp.
fn expiry_of(identity: &Identity) -> Option<i64> {
    Some(ParsedCert::from_der(identity.cert.first()?).ok()?.not_after)
}

/// The certificates and key loaded for one `tls` block.
struct Material {
    cas: Vec<Certificate>,
    identity: Option<Identity>,
}

impl Material {
    fn load(block: &TlsProtocol) -> Result<Material, ConfigError> {
        let cas = pem::load_cas(&block.ca_file, &block.ca_path).map_err(ConfigError::Ca)?;
        let identity = match (block.cert_file.as_str(), block.key_file.as_str()) {
            ("", _) | (_, "") => None,
            (cert, key) => Some(pem::identity(cert, key).map_err(ConfigError::KeyPair)?),
        };
        Ok(Material { cas, identity })
    }

    /// Checks that the `verify_*` settings have the files they need (`spec/acl-and-tls.md` 14.1).
    fn check(&self, block: &TlsProtocol, settings: &Settings) -> Result<(), ConfigError> {
        let no_ca = self.cas.is_empty() && !settings.auto;
        if block.verify_outgoing && no_ca {
            return Err(ConfigError::OutgoingWithoutCa);
        }
        if block.verify_incoming && no_ca {
            return Err(ConfigError::IncomingWithoutCa);
        }
        if block.verify_incoming && self.identity.is_none() && !settings.auto {
            return Err(ConfigError::IncomingWithoutCertificate);
        }
        Ok(())
    }
}

impl Ports {
    /// Loads the files and builds all configurations.
    ///
    /// # Errors
    /// Returns an error if a file is invalid or the settings are inconsistent.
    pub fn build(settings: Settings, auto: &AutoTls) -> Result<Ports, ConfigError> {
        let tls = &settings.tls;
        let load = |block: &TlsProtocol| {
            let material = Material::load(block)?;
            material.check(block, &settings).map(|()| material)
        };
        let (rpc, https, grpc) = (load(&tls.internal_rpc)?, load(&tls.https)?, load(&tls.grpc)?);
        let identity_for = |material: &Material| material.identity.clone().or_else(|| auto.identity.clone());
        let grpc_identity = match tls.grpc.use_auto_cert {
            true => auto.identity.clone().or_else(|| grpc.identity.clone()),
            false => grpc.identity.clone(),
        };
        let used = [identity_for(&rpc), identity_for(&https), grpc_identity.clone()];
        let expiry = used.iter().flatten().filter_map(expiry_of).min();
        let checks = tls.enable_agent_tls_for_checks.then(|| {
            let roots = trusted(&rpc.cas, auto, true);
            let roots = if roots.is_empty() { Roots::System } else { Roots::Custom(roots) };
            Clients::new(roots, identity_for(&rpc))
                .with_protocols(tls.internal_rpc.tls_min_version, &tls.internal_rpc.tls_cipher_suites)
        });
        Ok(Ports {
            https: Incoming {
                tls: listener(
                    &tls.https,
                    identity_for(&https),
                    ClientAuth::from_settings(&tls.https, &https.cas, auto),
                    &HTTP,
                    true,
                )?,
                verify: tls.https.verify_incoming,
            },
            grpc: Incoming {
                tls: listener(
                    &tls.grpc,
                    grpc_identity,
                    ClientAuth::from_settings(&tls.grpc, &grpc.cas, auto),
                    &[b"h2"],
                    true,
                )?,
                verify: tls.grpc.verify_incoming,
            },
            identity: identity_for(&rpc),
            expiry,
            internal_rpc: internal_rpc(&settings, rpc, auto)?,
            checks,
            settings,
        })
    }

    /// Returns the name that a server's certificate is verified against.
    pub fn expected_name(&self, datacenter: &str, address: IpAddr) -> ServerName<'static> {
        let by_address = || ServerName::IpAddress(address.into());
        if !self.internal_rpc.verify_name {
            return by_address();
        }
        let local = &self.settings.datacenter;
        let datacenter = if datacenter.is_empty() { local } else { datacenter };
        // If the datacenter does not form a valid DNS name, fall back to the IP address.
        ServerName::try_from(self.settings.server_name(datacenter)).unwrap_or_else(|_| by_address())
    }
}

/// Pseudo type byte for WAN gossip packets. No connection can start with it, because it would be
/// taken for TLS.
pub const GOSSIP_PACKETS: u8 = 0xfe;
/// Pseudo type byte for WAN gossip streams.
pub const GOSSIP_STREAM: u8 = 0xff;

/// ALPN protocols for native TLS (`spec/rpc.md` 2), and their type bytes.
const NATIVE: [(&str, u8); 6] = [
    ("consul/rpc-single", 0),
    ("consul/rpc-multi", 4),
    ("consul/rpc-snapshot", 5),
    ("consul/rpc-grpc", 8),
    ("consul/wan-gossip/packet", GOSSIP_PACKETS),
    ("consul/wan-gossip/stream", GOSSIP_STREAM),
];

/// Returns the ALPN protocol for a type byte.
pub fn native_protocol(kind: u8) -> Option<&'static str> {
    NATIVE.iter().find(|(_, known)| *known == kind).map(|(name, _)| *name)
}

/// Returns the type byte for an ALPN protocol.
pub fn native_kind(protocol: &[u8]) -> Option<u8> {
    NATIVE.iter().find(|(name, _)| name.as_bytes() == protocol).map(|(_, kind)| *kind)
}

fn internal_rpc(settings: &Settings, material: Material, auto: &AutoTls) -> Result<InternalRpc, ConfigError> {
    let block = &settings.tls.internal_rpc;
    let identity = material.identity.clone().or_else(|| auto.identity.clone());
    let verify_name = block.verify_server_hostname || auto.verify_server_hostname;
    let role_roots = trusted(&material.cas, auto, false);
    let trusted = trusted(&material.cas, auto, true);
    // The Connect CA also signs for client agents, which must not be able to impersonate servers.
    let servers = if role_roots.is_empty() { &trusted } else { &role_roots };
    let dials_tls = block.verify_outgoing || (settings.auto && !trusted.is_empty());
    let client_auth = ClientAuth::from_settings(block, &material.cas, auto);
    let native = match trusted.is_empty() {
        true => None,
        false => {
            let names = NATIVE.map(|(name, _)| name.as_bytes());
            listener(block, identity.clone(), ClientAuth::Required(trusted.clone()), &names, false)?
        }
    };
    let insecure_incoming = match settings.allows_auto {
        true => listener(block, identity.clone(), ClientAuth::Disabled, &[], false)?,
        false => None,
    };
    let bootstrap_outgoing = match settings.auto {
        true if role_roots.is_empty() => Some(dialer(block, ServerVerification::Skip, None)?),
        true => Some(dialer(block, ServerVerification::new(&role_roots, verify_name), None)?),
        false => None,
    };
    let through_gateways = match &identity {
        Some(identity) if !servers.is_empty() => {
            Some(dialer(block, ServerVerification::Name(servers.clone()), Some(identity.clone()))?)
        }
        _ => None,
    };
    Ok(InternalRpc {
        through_gateways,
        bootstrap_outgoing,
        bootstrap_unverified: settings.auto && role_roots.is_empty(),
        incoming: Incoming {
            tls: listener(block, identity.clone(), client_auth, &[], false)?,
            verify: block.verify_incoming,
        },
        insecure_incoming,
        native,
        outgoing: if dials_tls {
            Some(dialer(block, ServerVerification::new(servers, verify_name), identity)?)
        } else {
            None
        },
        verify_name,
        role_roots,
        verify_role: block.verify_incoming && block.verify_server_hostname,
        manual_roots: material.cas,
    })
}

/// Builds a root store from the configured CAs and those received from the servers, optionally with
/// the Connect roots.
fn trusted(configured: &[Certificate], auto: &AutoTls, with_connect: bool) -> Arc<RootCertStore> {
    let mut store = pem::store(configured);
    store.add_parsable_certificates(auto.manual_roots.iter().cloned());
    if with_connect {
        store.add_parsable_certificates(auto.connect_roots.iter().cloned());
    }
    Arc::new(store)
}

/// Whether a listener requires a client certificate.
enum ClientAuth {
    /// No client certificate is requested.
    Disabled,
    /// A client certificate that chains to these roots is required (mTLS).
    Required(Arc<RootCertStore>),
}

impl ClientAuth {
    fn from_settings(block: &TlsProtocol, configured: &[Certificate], auto: &AutoTls) -> ClientAuth {
        match block.verify_incoming {
            true => ClientAuth::Required(trusted(configured, auto, true)),
            false => ClientAuth::Disabled,
        }
    }
}

/// Builds a listener's configuration, or `None` without a certificate. `resume` enables session
/// resumption. The ticket keys last only as long as this configuration, so a reload forces every
/// client to be verified again.
fn listener(
    block: &TlsProtocol,
    identity: Option<Identity>,
    client_auth: ClientAuth,
    protocols: &[&[u8]],
    resume: bool,
) -> Result<Option<Arc<ServerConfig>>, ConfigError> {
    let Some(identity) = identity else { return Ok(None) };
    let provider = provider_with(&block.tls_cipher_suites);
    let verifier: Arc<dyn ClientCertVerifier> = match client_auth {
        ClientAuth::Disabled => WebPkiClientVerifier::no_client_auth(),
        // No client can be verified until the agent receives its roots.
        ClientAuth::Required(roots) if roots.is_empty() => return Ok(None),
        ClientAuth::Required(roots) => WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build()?,
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions(block.tls_min_version))
        .map_err(ProtocolError::from)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    if resume {
        config.ticketer = Ticketer::new().map_err(ConfigError::TicketKeys)?;
    } else {
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(Some(Arc::new(config)))
}

/// Builds the gRPC configuration for cluster peers. They authenticate with a peering secret instead
/// of a client certificate.
pub(super) fn for_peers(settings: &Settings, identity: &Identity) -> Result<Option<Arc<ServerConfig>>, ConfigError> {
    listener(&settings.tls.grpc, Some(identity.clone()), ClientAuth::Disabled, &[b"h2"], false)
}

/// How a dialed server's certificate is verified.
enum ServerVerification {
    /// Verify the chain against these roots, and the host name.
    Name(Arc<RootCertStore>),
    /// Verify only the chain against these roots.
    Chain(Arc<RootCertStore>),
    /// Skip verification, for the first request of an agent that has no CA.
    Skip,
}

impl ServerVerification {
    fn new(roots: &Arc<RootCertStore>, verify_name: bool) -> ServerVerification {
        if verify_name { ServerVerification::Name(roots.clone()) } else { ServerVerification::Chain(roots.clone()) }
    }
}

/// Builds a client configuration for dialing servers.
fn dialer(
    block: &TlsProtocol,
    verification: ServerVerification,
    identity: Option<Identity>,
) -> Result<Arc<ClientConfig>, ConfigError> {
    let verify_name = matches!(verification, ServerVerification::Name(_));
    let builder = ClientConfig::builder_with_provider(provider_with(&block.tls_cipher_suites))
        .with_protocol_versions(versions(block.tls_min_version))
        .map_err(ProtocolError::from)?;
    let builder = match verification {
        ServerVerification::Name(roots) => builder.with_root_certificates(roots),
        ServerVerification::Chain(roots) => {
            builder.dangerous().with_custom_certificate_verifier(LenientVerifier::chain(roots))
        }
        ServerVerification::Skip => builder.dangerous().with_custom_certificate_verifier(LenientVerifier::accept_any()),
    };
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = verify_name;
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}
