//! Validation of the `tls` block (`spec/acl-and-tls.md`).

use super::{RuleContext, RuleResult, fail};
use crate::reader::Reader;
use tribune_tls::settings as tls;

/// Validates the `tls` block.
pub fn blocks(context: &RuleContext<'_>) -> RuleResult {
    let r = context.r;
    if r.is_set("tls.grpc.verify_outgoing") {
        return fail("verify_outgoing is not valid in the tls.grpc stanza");
    }
    for protocol in ["https", "grpc"] {
        if r.is_set(&format!("tls.{protocol}.verify_server_hostname")) {
            return fail("verify_server_hostname is only valid in the tls.defaults and tls.internal_rpc stanzas");
        }
    }
    for protocol in ["defaults", "internal_rpc", "https"] {
        if r.bool(&format!("tls.{protocol}.use_auto_cert")) {
            return fail("use_auto_cert is only valid in the tls.grpc stanza");
        }
    }
    for protocol in ["defaults", "internal_rpc", "https", "grpc"] {
        let key = format!("tls.{protocol}.tls_min_version");
        let version = r.string(&key);
        if !version.is_empty() && tls::MinVersion::parse(&version).is_none() {
            return fail(format!("{key}: invalid TLS version: {version:?}"));
        }
        let key = format!("tls.{protocol}.tls_cipher_suites");
        let suites = r.string(&key);
        if version == "TLSv1_3" && !suites.is_empty() {
            return fail(format!("{key}: TLS 1.3 cipher suites are not configurable"));
        }
        cipher_suites(&key, &suites)?;
    }
    let grpc = &context.config.tls.grpc;
    let wants_tls = !grpc.cert_file.is_empty() || grpc.use_auto_cert;
    if wants_tls && context.config.ports.grpc > 0 && context.config.ports.grpc_tls <= 0 {
        return fail(
            "the `ports.grpc` listener no longer supports TLS. Use `ports.grpc_tls` instead. This message is appearing \
             because GRPC is configured to use TLS, but `ports.grpc_tls` is not defined",
        );
    }
    Ok(())
}

/// Splits a comma-separated list of cipher suites.
fn suite_names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

fn cipher_suites(key: &str, list: &str) -> RuleResult {
    if let Some(unknown) = suite_names(list).find(|name| tls::suite(name).is_none()) {
        return fail(format!("{key}: invalid tls cipher suites: unsupported cipher {unknown:?}"));
    }
    let is_supported = |name| tls::suite(name).flatten().is_some();
    if suite_names(list).next().is_some() && !suite_names(list).any(is_supported) {
        return fail(format!("{key}: none of these cipher suites is supported; add one with GCM or CHACHA20"));
    }
    Ok(())
}

/// Warns about unsupported TLS settings: versions before 1.2 and CBC cipher suites.
pub fn warnings(r: &Reader<'_>, warn: &mut impl FnMut(String)) {
    for protocol in ["defaults", "internal_rpc", "https", "grpc"] {
        let key = format!("tls.{protocol}.tls_min_version");
        let version = r.string(&key);
        if matches!(version.as_str(), "TLSv1_0" | "TLSv1_1") {
            warn(format!("{key}: versions before TLSv1_2 are not supported; {version} is treated as TLSv1_2"));
        }
        let key = format!("tls.{protocol}.tls_cipher_suites");
        for name in suite_names(&r.string(&key)).filter(|name| tls::suite(name) == Some(None)) {
            warn(format!("{key}: {name} is not supported and will be ignored"));
        }
    }
}
