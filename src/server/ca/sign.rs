//! `ConnectCA.Sign`: certificates of services, agents, gateways and servers (`spec/mesh.md` 4.4).

use super::authority::{ActiveCa, active};
use super::provider::{BACKDATE_SECS, Signer, seconds, trust_domain};
use super::settings::BuiltIn;
use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use std::net::IpAddr;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_messages::ca::CaSignRequest;
use tribune_rpc::method::ConnectCaSign;
use tribune_state::{Command, Outcome};
use tribune_telemetry::limits;
use tribune_tls::x509::{Csr, Key, Names, ParsedCert, Request, Usage};
use tribune_types::ca::{CaLeafRequest, IssuedCert};
use tribune_types::spiffe::{SpiffeId, Subject};
use tribune_types::{Error, Result, Timestamp};

/// Maximum number of DNS and IP SANs in a certificate.
const MAX_NAMES: usize = 64;

/// The validated SANs of a CSR.
struct ValidatedSans {
    id: SpiffeId,
    dns: Vec<String>,
    ips: Vec<IpAddr>,
}

/// Returns true if `name` is reserved for servers: `server.<dc>.<domain>` for any datacenter, its
/// subdomains, or a wildcard that covers it in one of `datacenters`.
fn is_server_name(name: &str, domain: &str, datacenters: &[String]) -> bool {
    let name = name.trim_end_matches('.').to_lowercase();
    let Some(below) = name.strip_suffix(domain).and_then(|rest| rest.strip_suffix('.')) else { return name == "*" };
    let wildcard_covers = |datacenter: &String| below.strip_prefix("*.") == Some(&datacenter.to_lowercase());
    below == "*" || below.rsplit('.').nth(1) == Some("server") || datacenters.iter().any(wildcard_covers)
}

/// Returns true for a host name (RFC 1123 2.1), optionally with a wildcard first label or a port.
fn is_host_name(name: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_:".contains(&b));
    let name = name.strip_suffix('.').unwrap_or(name);
    name == "*" || name.len() <= 253 && name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label)
}

/// Extracts the SPIFFE ID from the SANs of a CSR.
fn identity(names: &Names) -> Result<SpiffeId> {
    let uris = names.uris();
    let [uri] = uris[..] else {
        return Err(Error::new(format!("CSR SAN contains an invalid number of URIs: {}", uris.len())));
    };
    if !names.emails().is_empty() {
        return Err(Error::new("CSR SAN does not allow specifying email addresses"));
    }
    Ok(SpiffeId::parse(uri)?)
}

/// Checks that the caller has write permission on the subject of the SPIFFE ID.
fn authorize_subject(authorizer: &Authorizer, subject: &Subject) -> Result<()> {
    match subject {
        Subject::Service(name) => authorizer.check(Resource::Service, Access::Write, name),
        Subject::Agent(node) => authorizer.check(Resource::Node, Access::Write, node),
        Subject::MeshGateway => authorizer.check(Resource::Mesh, Access::Write, ""),
        Subject::Server => authorizer.check(Resource::Acl, Access::Write, ""),
    }
}

impl ValidatedSans {
    fn from_csr(server: &Server, csr: &Csr, domain: &str) -> Result<ValidatedSans> {
        let names = csr.names();
        let mut id = identity(names)?;
        let own = &server.config().datacenter;
        if matches!(id.subject, Subject::Agent(_)) {
            // An agent only learns the trust domain from its first certificate.
            domain.clone_into(&mut id.host);
        } else if !id.host.eq_ignore_ascii_case(domain) {
            let message = format!("SPIFFE ID in CSR from a different trust domain: {}, we are {domain}", id.host);
            return Err(Error::new(message));
        }
        if id.datacenter != *own {
            let message = format!("SPIFFE ID in CSR from a different datacenter: {}, we are {own}", id.datacenter);
            return Err(Error::new(message));
        }
        let dns: Vec<String> = names.dns().into_iter().map(str::to_owned).collect();
        let ips = names.ips();
        if dns.len() + ips.len() > MAX_NAMES {
            return Err(Error::new(format!("CSR SAN contains more than {MAX_NAMES} names")));
        }
        if let Some(name) = dns.iter().find(|name| !is_host_name(name)) {
            return Err(Error::new(format!("CSR SAN contains an invalid host name: {name:?}")));
        }
        let server_name = server.config().tls.server_name(own).to_lowercase();
        // Datacenter names contain no dots.
        let mut domains: Vec<String> = server_name.splitn(3, '.').skip(2).map(str::to_owned).collect();
        if id.subject != Subject::Server {
            domains.push(format!("peering.{domain}").to_lowercase());
        }
        let mut datacenters = server.router().datacenters();
        datacenters.push(own.clone());
        match dns.iter().find(|name| domains.iter().any(|domain| is_server_name(name, domain, &datacenters))) {
            Some(name) => Err(Error::new(format!("CSR SAN contains a name reserved for servers: {name}"))),
            None => Ok(ValidatedSans { id, dns, ips }),
        }
    }
}

impl Endpoint for ConnectCaSign {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    fn serve(server: &Server, args: CaSignRequest) -> BoxFuture<'_, Result<IssuedCert>> {
        Box::pin(async move {
            server.ca_settings()?;
            let csr = Csr::from_pem(&args.csr)?;
            // Authorize first, so that unauthorized callers learn nothing about the CA.
            authorize_subject(&server.resolve(&args.token).await?, &identity(csr.names())?.subject)?;
            let authority = active(server)?;
            let sans = ValidatedSans::from_csr(server, &csr, &trust_domain(&authority.config.cluster_id))?;
            issue(server, &csr, sans, &authority).await
        })
    }
}

/// Issues a leaf certificate for a validated CSR.
async fn issue(server: &Server, csr: &Csr, sans: ValidatedSans, authority: &ActiveCa) -> Result<IssuedCert> {
    let settings = BuiltIn::read(&authority.config).map_err(Error::new)?;
    let Some(_permit) = server.inner.ca_limiter.acquire(settings.per_second, settings.concurrent).await else {
        limits::CA_SIGNING.exceeded();
        return Err(Error::signing_busy());
    };
    let now = Timestamp::now().unix();
    let signer = Signer::from_state(&authority.state, now)?;
    let serial = match server.apply(Command::CaLeaf(CaLeafRequest::default()), "").await? {
        Outcome::Number(serial) => serial,
        other => return Err(Error::new(format!("unexpected response to a signing request: {other:?}"))),
    };
    let mut request = Request {
        serial: serial.to_be_bytes().to_vec(),
        dns: sans.dns,
        ips: sans.ips,
        uris: vec![sans.id.uri()],
        ..Request::new(Usage::Mesh, now - BACKDATE_SECS, now - BACKDATE_SECS + seconds(settings.leaf_ttl))
    };
    let mut cert_pem = signer.sign(&mut request, csr.public())?;
    for intermediate in authority.root.intermediate_certs.iter().flatten() {
        cert_pem.push_str(intermediate);
    }
    let index = server.store().snapshot().ca_leaf_index();
    Ok(IssuedCert {
        serial_number: ParsedCert::format_serial(&request.serial),
        cert_pem,
        valid_after: Timestamp::from_unix(request.not_before),
        valid_before: Timestamp::from_unix(request.not_after),
        create_index: index,
        modify_index: index,
        ..identity_fields(sans.id)
    })
}

/// Issues this server a certificate for `name` and returns the chain and private key as PEM. The CA
/// key is in the replicated state, so no RPC is needed.
///
/// # Errors
/// Returns an error if the CA is not initialized yet.
pub fn server_certificate(server: &Server, name: &str) -> Result<(String, String)> {
    let authority = active(server)?;
    let settings = BuiltIn::read(&authority.config).map_err(Error::new)?;
    let now = Timestamp::now().unix();
    let signer = Signer::from_state(&authority.state, now)?;
    let (host, datacenter) = (trust_domain(&authority.config.cluster_id), server.config().datacenter.clone());
    let (key, key_pem) = Key::generate()?;
    let mut request = Request {
        // Only the leader advances the serial counter. A random serial of this length does not
        // collide.
        serial: tribune_env::uuid().into_bytes().to_vec(),
        dns: vec![name.to_owned()],
        uris: vec![SpiffeId { host, datacenter, subject: Subject::Server }.uri()],
        ..Request::new(Usage::Mesh, now - BACKDATE_SECS, now - BACKDATE_SECS + seconds(settings.leaf_ttl))
    };
    let mut chain = signer.sign(&mut request, key.public())?;
    for intermediate in authority.root.intermediate_certs.iter().flatten() {
        chain.push_str(intermediate);
    }
    Ok((chain, key_pem))
}

/// Returns an `IssuedCert` with only the identity fields set.
fn identity_fields(id: SpiffeId) -> IssuedCert {
    let uri = id.uri();
    match id.subject {
        Subject::Service(service) => IssuedCert { service, service_uri: uri, ..IssuedCert::default() },
        Subject::Agent(agent) => IssuedCert { agent, agent_uri: uri, ..IssuedCert::default() },
        Subject::MeshGateway => IssuedCert { kind: "mesh-gateway".into(), kind_uri: uri, ..IssuedCert::default() },
        Subject::Server => IssuedCert { server_uri: uri, ..IssuedCert::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_names_are_recognized() {
        let is_server = |name| is_server_name(name, "consul", &["dc1".into(), "Dc2".into()]);
        for name in [
            "server.dc1.consul",
            "SERVER.dc1.consul.",
            "s1.server.dc1.consul",
            "server.elsewhere.consul",
            "*.server.dc2.consul",
            "*.dc1.consul",
            "*.dc2.consul",
            "*.consul",
            "*",
        ] {
            assert!(is_server(name), "{name}");
        }
        for name in [
            "localhost",
            "client.dc1.consul",
            "server.dc1.consul.example",
            "myserver.dc1.consul",
            "*.ingress.consul",
            "web.ingress.dc1.consul",
            "server.example.com",
        ] {
            assert!(!is_server(name), "{name}");
        }
    }

    #[test]
    fn dns_sans_must_be_host_names() {
        for name in ["localhost", "*.ingress.consul", "web.example.com.", "a_b.example:8080", "*"] {
            assert!(is_host_name(name), "{name}");
        }
        for name in
            ["", "a..b", "web.*.com", "*.*.consul", "server.dc1.consul\0.a.com", "spiffe://x/svc/db", "bücher.example"]
        {
            assert!(!is_host_name(name), "{name}");
        }
    }
}
