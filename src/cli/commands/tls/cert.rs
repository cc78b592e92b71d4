//! `tls cert`: certificates of agents and users (`spec/acl-and-tls.md` 15.2).

use super::{exists, not_after, save};
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use rustls::pki_types::pem::SectionKind;
use std::net::IpAddr;
use tribune_client::os_text;
use tribune_tls::x509::{Issuer, Key, Request, Usage, encode_pem};
use tribune_tls::{Certificate, pem, verify};

/// Highest sequence number used in file names.
const LAST_NUMBER: u32 = 10_000;

/// The `tls cert` command group.
pub static COMMAND: Command = Command::group(
    &["tls", "cert"],
    "Create TLS certificates",
    "Usage: {program} tls cert <subcommand> [options]

  Creates certificates signed by a CA from `tls ca create`.",
);

/// `tls cert create`.
pub static CREATE: Command = Command::new::<Flags>(
    &["tls", "cert", "create"],
    "Create a new certificate",
    "Usage: {program} tls cert create (-server | -client | -cli) [options]

  Creates a certificate and key in the working directory. A server certificate
  lets its holder act as a server of the datacenter and belongs on servers
  only. A client certificate does not. A CLI certificate authenticates a user.

      $ {program} tls cert create -server
      ==> WARNING: Server Certificates grants authority to become a
          server and access all state in the cluster including root keys
          and all ACL tokens. Do not distribute them to production hosts
          that are not server nodes. Store them as securely as CA keys.
      ==> Using consul-agent-ca.pem and consul-agent-ca-key.pem
      ==> Saved dc1-server-consul-0.pem
      ==> Saved dc1-server-consul-0-key.pem",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Additional DNS name (SAN). May be repeated.
    #[arg(long)]
    additional_dnsname: Vec<String>,
    /// Additional IP address (SAN). May be repeated.
    #[arg(long)]
    additional_ipaddress: Vec<String>,
    /// Path of the CA certificate.
    #[arg(long, default_value = "#DOMAIN#-agent-ca.pem", value_hint = ValueHint::AnyPath)]
    ca: String,
    /// Create a CLI certificate.
    #[arg(long)]
    cli: bool,
    /// Create a client agent certificate.
    #[arg(long)]
    client: bool,
    /// Days for which the certificate is valid.
    #[arg(long, default_value = "365")]
    days: i64,
    /// Datacenter of the agent.
    #[arg(long, default_value = "dc1")]
    dc: String,
    /// DNS domain of the cluster.
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Path of the CA key.
    #[arg(long, default_value = "#DOMAIN#-agent-ca-key.pem", value_hint = ValueHint::AnyPath)]
    key: String,
    /// Node name of the server. Adds the DNS name <node>.server.<dc>.<domain>.
    #[arg(long)]
    node: String,
    /// Create a server certificate.
    #[arg(long)]
    server: bool,
}

const WARNING: &str = "==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.";

/// Returns the certificate type as used in names, and its key usage.
fn kind(flags: &Flags) -> Result<(&'static str, Usage), Exit> {
    match (flags.server, flags.client, flags.cli) {
        (true, false, false) => Ok(("server", Usage::Server)),
        (false, true, false) => Ok(("client", Usage::Client)),
        (false, false, true) => Ok(("cli", Usage::Unspecified)),
        _ => Err(Exit::error("Please provide either -server, -client, or -cli")),
    }
}

/// Sets the certificate's common name and SANs.
fn set_names(request: &mut Request, flags: &Flags, kind: &str) -> Result<(), Exit> {
    let (dc, domain) = (flags.dc.as_str(), flags.domain.as_str());
    request.common_name = format!("{kind}.{dc}.{domain}");
    if kind != "cli" {
        request.dns = flags.additional_dnsname.clone();
    }
    if !flags.node.is_empty() {
        request.dns.push(format!("{}.server.{dc}.{domain}", flags.node.as_str()));
    }
    request.dns.extend([request.common_name.clone(), "localhost".to_owned()]);
    for text in &flags.additional_ipaddress {
        let ip =
            text.parse().map_err(|_| Exit::error(format!("-additional-ipaddress: {text:?} is not an IP address")))?;
        request.ips.push(ip);
    }
    if kind != "cli" {
        request.ips.push(IpAddr::from([127, 0, 0, 1]));
    }
    Ok(())
}

/// Parses the first PEM block as a certificate.
fn first_certificate(text: &[u8]) -> Result<Certificate, String> {
    match rustls::pki_types::pem::from_buf(&mut &text[..]) {
        Ok(Some((SectionKind::Certificate, der))) => Ok(der.into()),
        Ok(Some(_)) => Err("first PEM-block should be CERTIFICATE type".into()),
        _ => Err("no PEM-encoded data found".into()),
    }
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("open {path}: {}", os_text(&error)))
}

/// Returns the certificate and key file names with the first unused sequence number.
fn free_names(prefix: &str) -> Result<(String, String), Exit> {
    (0..=LAST_NUMBER)
        .map(|number| (format!("{prefix}-{number}.pem"), format!("{prefix}-{number}-key.pem")))
        .find(|(cert, key)| !exists(cert) && !exists(key))
        .ok_or_else(|| Exit::error("Could not find a filename that doesn't already exist"))
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        for (flag, value) in [("ca", &self.ca), ("key", &self.key)] {
            if value.is_empty() {
                return Err(Exit::error(format!("Please provide the {flag}")));
            }
        }
        let (cert_type, usage) = kind(self)?;
        if !self.node.is_empty() && cert_type != "server" {
            return Err(Exit::error("-node requires -server"));
        }
        let (dc, domain) = (self.dc.as_str(), self.domain.as_str());
        let now = chrono::Utc::now().timestamp();
        let mut request = Request::new(usage, now, not_after(now, self.days)?);
        set_names(&mut request, self, cert_type)?;
        let (cert_file, key_file) = free_names(&format!("{dc}-{cert_type}-{domain}"))?;
        let (ca_file, ca_key_file) =
            (self.ca.as_str().replace("#DOMAIN#", domain), self.key.as_str().replace("#DOMAIN#", domain));
        let ca = read(&ca_file).or_exit("Error reading CA")?;
        let ca_key = read(&ca_key_file).or_exit("Error reading CA key")?;
        if cert_type == "server" {
            cx.output(WARNING);
        }
        cx.output(format!("==> Using {ca_file} and {ca_key_file}"));
        let ca = first_certificate(&ca).map_err(Exit::error)?;
        let issuer = Issuer::new(&ca, Key::from_pem(&ca_key).map_err(Exit::failure)?).map_err(Exit::failure)?;
        let (key, key_pem) = Key::generate().map_err(Exit::failure)?;
        let certificate = issuer.issue(&request, key.public()).map_err(Exit::failure)?;
        let roots = pem::store(std::slice::from_ref(&ca));
        verify::verify_server_cert(&Certificate::from(certificate.clone()), &roots, &request.common_name)
            .map_err(Exit::failure)?;
        save(cx, &cert_file, &encode_pem("CERTIFICATE", &certificate), 0o644)?;
        save(cx, &key_file, &key_pem, 0o600)
    }
}
