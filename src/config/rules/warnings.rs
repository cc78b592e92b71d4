//! Warnings about configurations that are valid but questionable.

use super::RuleContext;

const DEPLOYMENT_TABLE: &str = "See https://developer.hashicorp.com/docs/internals/consensus.html#deployment-table";

/// Returns whether a name contains characters that are invalid in a DNS label.
fn has_invalid_dns_chars(name: &str) -> bool {
    !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

/// Appends all warnings for the configuration.
pub fn add(context: &RuleContext<'_>, warnings: &mut Vec<String>) {
    let (config, r) = (context.config, context.r);
    let mut warn = |message: String| warnings.push(message);
    if config.client_addrs.is_empty() {
        warn(
            "client_addr is empty, client services (DNS, HTTP, HTTPS, GRPC) will not be listening for connections"
                .to_string(),
        );
    }
    node_name_warnings(&config.node_name, r.bool("auto_config.enabled"), &mut warn);
    if has_invalid_dns_chars(&config.datacenter) {
        let dc = &config.datacenter;
        warn(format!(
            "Datacenter : {dc:?} will not be PKI X.509 compatible due to invalid characters. Valid characters include \
             lowercase alphanumeric characters with dashes in between."
        ));
    }
    for rule in r.strings("telemetry.prefix_filter") {
        if rule.is_empty() {
            warn("Cannot have empty filter rule in prefix_filter".to_string());
        } else if !rule.starts_with(['+', '-']) {
            warn(format!("Filter rule must begin with either '+' or '-': {rule:?}"));
        }
    }
    let expect = r.int("bootstrap_expect");
    match expect {
        1 => warn("BootstrapExpect is set to 1; this is the same as Bootstrap mode.".to_string()),
        2 => warn(format!(
            "bootstrap_expect = 2: A cluster with 2 servers will provide no failure tolerance. {DEPLOYMENT_TABLE}"
        )),
        even if even > 0 && even % 2 == 0 => warn(format!(
            "bootstrap_expect is even number: A cluster with an even number of servers does not achieve optimum fault \
             tolerance. {DEPLOYMENT_TABLE}"
        )),
        _ => {}
    }
    if expect > 1 {
        warn(format!("bootstrap_expect > 0: expecting {expect} servers"));
    }
    if config.bootstrap {
        warn("bootstrap = true: do not enable unless necessary".to_string());
    }
    if r.bool("enable_debug") && !config.dev_mode {
        warn(
            "enable_debug = true has no effect: there are no pprof endpoints; use `perf record` instead (docs/operations.md)"
                .to_string(),
        );
    }
    if r.bool("rpc.enable_streaming") && !config.server {
        warn("rpc.enable_streaming = true has no effect when not running in server mode".to_string());
    }
    if config.server && config.use_streaming_backend && !config.rpc_enable_streaming {
        warn("use_streaming_backend = true requires rpc.enable_streaming on servers to work properly".to_string());
    }
    if r.bool("auto_encrypt.allow_tls") && !config.tls.internal_rpc.verify_incoming {
        warn(
            "if auto_encrypt.allow_tls is turned on, tls.internal_rpc.verify_incoming should be enabled (either explicitly \
             or via tls.defaults.verify_incoming). It is necessary to turn it off during a migration to TLS, but it should \
             definitely be turned on afterwards."
                .to_string(),
        );
    }
    super::tls::warnings(r, &mut warn);
    for ip in r.strings("auto_encrypt.ip_san") {
        if ip.parse::<std::net::IpAddr>().is_err() {
            warn(format!("Cannot parse ip {ip:?} from AutoEncrypt.IPSAN"));
        }
    }
    if config.enable_script_checks && !config.acl.enabled && config.http_config.allow_write_http_from.is_empty() {
        warn(
            "using enable-script-checks without ACLs and without allow_write_http_from is DANGEROUS, use \
             enable-local-script-checks instead, see \
             https://www.hashicorp.com/blog/protecting-consul-from-rce-risk-in-specific-configurations/"
                .to_string(),
        );
    }
}

fn node_name_warnings(name: &str, auto_config: bool, warn: &mut impl FnMut(String)) {
    if has_invalid_dns_chars(name) {
        warn(format!(
            "Node name {name:?} will not be discoverable via DNS due to invalid characters. Valid characters include all \
             alpha-numerics and dashes."
        ));
    } else if name.len() > 63 {
        warn(format!(
            "Node name {name:?} will not be discoverable via DNS due to it being too long. Valid lengths are between 1 and \
             63 bytes."
        ));
    }
    if auto_config && name.contains(|c: char| c.is_whitespace() || matches!(c, '\'' | '"' | '`')) {
        warn(format!(
            "Found invalid characters in node name {name:?} - whitespace and quotes (', \", `) cannot be used with \
             auto-config."
        ));
    }
}
