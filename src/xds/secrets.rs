//! Builds TLS contexts and secrets. Certificates are served over SDS, so a rotation neither closes
//! a listener nor drains a cluster.

use crate::names::{LEAF, ROOTS};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::path::Path;
use std::sync::LazyLock;
use tribune_mesh::proxy_state::*;

/// Returns the config source that refers to the ADS stream.
pub fn ads() -> Value {
    json!({ "ads": {}, "resource_api_version": "V3" })
}

fn tls(certificates: &str) -> String {
    format!("type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.{certificates}")
}

/// Returns the names of the leaf and root secrets, for a listener with its own identity or for the
/// proxy.
fn names(listener: Option<&str>) -> [String; 2] {
    [LEAF, ROOTS].map(|name| listener.map_or_else(|| name.to_owned(), |listener| format!("{name}:{listener}")))
}

/// Builds an Envoy `DataSource` for PEM data.
fn pem(pem: &Pem) -> Value {
    match pem {
        Pem::Text(text) => json!({ "inline_string": text }),
        Pem::File(path) => json!({ "filename": path }),
    }
}

fn pair(pair: &KeyPair) -> Value {
    json!({ "certificate_chain": pem(&pair.chain), "private_key": pem(&pair.key) })
}

fn leaf_secret_config() -> Value {
    json!([{ "name": LEAF, "sds_config": ads() }])
}

/// Builds the upstream mTLS socket, which requires one of the peer's SPIFFE IDs.
pub fn upstream_mtls(peer: &Peer) -> Value {
    // An empty list would accept every certificate.
    let placeholder = peer.ids.is_empty().then_some("nobody");
    let ids = peer.ids.iter().map(String::as_str).chain(placeholder);
    let san_matcher = |id: &str| json!({ "san_type": "URI", "matcher": { "exact": id, "ignore_case": true } });
    let names: Vec<Value> = ids.map(san_matcher).collect();
    json!({
        "name": "tls",
        "typed_config": {
            "@type": tls("UpstreamTlsContext"),
            "sni": peer.sni,
            "common_tls_context": {
                "tls_params": {},
                "tls_certificate_sds_secret_configs": leaf_secret_config(),
                "combined_validation_context": {
                    "default_validation_context": { "match_typed_subject_alt_names": names },
                    "validation_context_sds_secret_config": { "name": ROOTS, "sds_config": ads() },
                },
            },
        },
    })
}

/// Builds a TLS socket for a server outside the mesh, whose certificate must be for this name or IP
/// address and from one of the CAs.
pub fn external_tls(name: Option<&str>, trusted_ca: Value) -> Value {
    let mut context = json!({
        "@type": tls("UpstreamTlsContext"),
        "common_tls_context": { "tls_params": {}, "validation_context": { "trusted_ca": trusted_ca } },
    });
    if let Some(name) = name {
        let is_address = name.parse::<IpAddr>().is_ok();
        let kind = if is_address { "IP_ADDRESS" } else { "DNS" };
        context["common_tls_context"]["validation_context"]["match_typed_subject_alt_names"] =
            json!([{ "san_type": kind, "matcher": { "exact": name } }]);
        if !is_address {
            context["sni"] = name.into();
        }
    }
    json!({ "name": "tls", "typed_config": context })
}

/// Builds the TLS socket for a registered external service.
pub fn external_service_tls(tls: &ClientTls, endpoints: &[Endpoint]) -> Value {
    let host = endpoints.iter().find_map(|endpoint| match &endpoint.address {
        Address::Host(host, _) => Some(host.as_str()),
        _ => None,
    });
    let name = Some(tls.name.as_str()).filter(|name| !name.is_empty()).or(host);
    let mut socket = external_tls(name, pem(&tls.ca_certs));
    if let Some(certificate) = &tls.certificate {
        socket["typed_config"]["common_tls_context"]["tls_certificates"] = json!([pair(certificate)]);
    }
    socket
}

/// System CA bundles of Debian and Ubuntu, RHEL and its derivatives, and SUSE.
const CA_BUNDLE_PATHS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
];

/// Returns this host's system CA bundle, since Envoy usually runs on the same host. As for the
/// agent itself, `SSL_CERT_FILE` overrides it.
pub fn system_ca_bundle() -> Value {
    static FILE: LazyLock<String> = LazyLock::new(|| {
        let named = std::env::var("SSL_CERT_FILE").ok().filter(|path| !path.is_empty());
        let found = || CA_BUNDLE_PATHS.iter().find(|path| Path::new(path).is_file()).unwrap_or(&CA_BUNDLE_PATHS[0]);
        named.unwrap_or_else(|| (*found()).to_owned())
    });
    json!({ "filename": *FILE })
}

/// Builds `TlsParameters` from the names in config entries. Empty values leave the choice to Envoy.
pub fn parameters(min_version: &str, max_version: &str, suites: &[String]) -> Value {
    let mut parameters = json!({});
    for (field, version) in
        [("tls_minimum_protocol_version", min_version), ("tls_maximum_protocol_version", max_version)]
    {
        if !version.is_empty() && version != "TLS_AUTO" {
            parameters[field] = version.into();
        }
    }
    if !suites.is_empty() {
        parameters["cipher_suites"] = suites.into();
    }
    parameters
}

/// Builds the downstream TLS socket for clients outside the mesh, which need no certificate.
pub fn downstream_tls(tls: &ServerTls, protocols: &[&str]) -> Value {
    let parameters = parameters(&tls.min_version, &tls.max_version, &tls.ciphers);
    let (mut fetched, mut inline) = (Vec::new(), Vec::new());
    for certificate in &tls.certificates {
        match certificate {
            Certificate::Own => fetched.push(json!({ "name": LEAF, "sds_config": ads() })),
            Certificate::Pem(certificate) => inline.push(pair(certificate)),
            Certificate::Sds { cluster, resource } => fetched.push(json!({ "name": resource, "sds_config": {
                "resource_api_version": "V3",
                "api_config_source": {
                    "api_type": "GRPC",
                    "transport_api_version": "V3",
                    "grpc_services": [{ "envoy_grpc": { "cluster_name": cluster }, "timeout": "5s" }],
                },
            } })),
        }
    }
    let mut common = json!({ "tls_params": parameters, "alpn_protocols": protocols });
    // Envoy accepts either inline or SDS certificates, not both.
    let key = if fetched.is_empty() { "tls_certificates" } else { "tls_certificate_sds_secret_configs" };
    common[key] = if fetched.is_empty() { inline.into() } else { fetched.into() };
    json!({ "name": "tls", "typed_config": {
        "@type": self::tls("DownstreamTlsContext"), "require_client_certificate": false, "common_tls_context": common,
    } })
}

/// Builds the downstream mTLS socket. `protocols` are the ALPN identifiers, and `listener` is the
/// listener's name if it has its own identity. If there are `callers`, the client certificate must
/// match one of them.
pub fn downstream_mtls(listener: Option<&str>, protocols: &[&str], callers: Vec<Value>) -> Value {
    let [leaf, roots] = names(listener);
    json!({
        "name": "tls",
        "typed_config": {
            "@type": tls("DownstreamTlsContext"),
            "require_client_certificate": true,
            "common_tls_context": {
                "tls_params": {},
                "alpn_protocols": protocols,
                "tls_certificate_sds_secret_configs": [{ "name": leaf, "sds_config": ads() }],
                "combined_validation_context": {
                    "default_validation_context": { "match_typed_subject_alt_names": callers },
                    "validation_context_sds_secret_config": { "name": roots, "sds_config": ads() },
                },
            },
        },
    })
}

/// Returns the named leaf and root secrets of an identity, for a listener or for the proxy.
pub fn secrets(listener: Option<&str>, identity: &Identity) -> [(String, Value); 2] {
    let [leaf_name, roots_name] = names(listener);
    let leaf = json!({ "name": leaf_name, "tls_certificate": {
        "certificate_chain": { "inline_string": identity.chain },
        "private_key": { "inline_string": identity.key },
    } });
    let trusted = json!({ "name": roots_name, "validation_context": validation_context(identity) });
    [(leaf_name, leaf), (roots_name, trusted)]
}

/// Builds the validation context. With several trust domains, each root is trusted only for its
/// own.
fn validation_context(identity: &Identity) -> Value {
    let text = |roots: &Vec<String>| {
        let roots: Vec<&str> = roots.iter().map(|pem| pem.trim_end()).collect();
        json!({ "inline_string": format!("{}\n", roots.join("\n")) })
    };
    let mut domains = identity.roots.iter();
    if let (Some((_, only)), None) = (domains.next(), domains.next()) {
        return json!({ "trusted_ca": text(only) });
    }
    let domains = identity.roots.iter().map(|(name, roots)| json!({ "name": name, "trust_bundle": text(roots) }));
    json!({ "custom_validator_config": {
        "name": "envoy.tls.cert_validator.spiffe",
        "typed_config": { "@type": tls("SPIFFECertValidatorConfig"), "trust_domains": domains.collect::<Vec<_>>() },
    } })
}
