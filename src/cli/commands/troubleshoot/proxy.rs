//! `troubleshoot proxy`: diagnoses the path from an Envoy to an upstream.

use super::envoy::{Admin, Dump};
use crate::output::strip_control_chars;
use crate::{Command, Context, Exit, Run};
use std::net::IpAddr;

/// The `troubleshoot proxy` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["troubleshoot", "proxy"],
    "Troubleshoot service mesh issues from the current Envoy instance",
    "Usage: {program} troubleshoot proxy [options]

  Checks the path from an Envoy to an upstream: certificates, rejected
  configuration, the listener, the cluster and its endpoints.

      $ {program} troubleshoot proxy -upstream-envoy-id db
      $ {program} troubleshoot proxy -upstream-ip 240.0.0.1",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    admin: Admin,
    /// Upstream ID, as listed by 'troubleshoot upstreams'.
    #[arg(long, env = "UPSTREAM_ENVOY_ID")]
    upstream_envoy_id: Option<String>,
    /// IP address of a transparent proxy upstream.
    #[arg(long, env = "UPSTREAM_IP")]
    upstream_ip: Option<IpAddr>,
    args: Vec<String>,
}

/// The result of one check: whether it passed, a description, and advice on failure.
type Finding = (bool, String, &'static str);

/// Runs all checks for an upstream. `clusters` is `None` if the upstream has no listener.
fn diagnose(dump: &Dump, clusters: Option<Vec<String>>) -> Vec<Finding> {
    let is_unexpired = |certificate: &serde_json::Value| {
        let chain = certificate["cert_chain"].as_array().into_iter().flatten();
        chain
            .into_iter()
            .all(|one| one["days_until_expiration"].as_str().and_then(|days| days.parse::<i64>().ok()) != Some(0))
    };
    let is_good = !dump.certificates.is_empty() && dump.certificates.iter().all(is_unexpired);
    let rejected = dump.sum_counters("update_rejected");
    let failed = dump.sum_counters("upstream_cx_connect_fail");
    let mut findings = vec![
        (
            is_good,
            if is_good { "Certificates are valid".into() } else { "Certificates are missing or expire today".into() },
            "Check the agent's log. Envoy gets a certificate only if its token has service:write on the service",
        ),
        (
            rejected == 0,
            format!("Envoy has {rejected} rejected configurations"),
            "Check the logs of Envoy and the agent for the reason",
        ),
        (
            failed == 0,
            format!("Envoy has detected {failed} connection failures"),
            "Check that the instances are reachable from this host and that intentions allow the connection: intention check -explain",
        ),
    ];
    let Some(clusters) = clusters else {
        findings.push((
            false,
            "No listener for the upstream was found".into(),
            "Check that it is among the upstreams of the registration, or that an intention allows it",
        ));
        return findings;
    };
    findings.push((true, "Listener for the upstream found".into(), ""));
    if clusters.is_empty() {
        findings.push((
            false,
            "The listener does not route to any cluster".into(),
            "Check the service-router and service-resolver of the upstream",
        ));
    }
    for cluster in clusters {
        let (is_ok, text) = match dump.endpoint_counts(&cluster) {
            None => (false, format!("Cluster {cluster} was not found")),
            Some((all, healthy)) => {
                (healthy > 0, format!("Cluster {cluster} has {healthy} healthy instances of {all}"))
            }
        };
        findings.push((is_ok, text, "Check that the service is registered with a proxy and that its checks pass"));
    }
    findings
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let id = self.upstream_envoy_id.as_deref().filter(|id| !id.is_empty());
        if id.is_none() && self.upstream_ip.is_none() {
            return Err(Exit::error(
                "-upstream-envoy-id OR -upstream-ip is required.\nPlease run `consul troubleshoot upstreams` to find the corresponding upstream.",
            ));
        }
        let dump = cx.block_on(self.admin.dump()).map_err(Exit::error)?;
        let clusters = match (id, self.upstream_ip) {
            (Some(id), _) => dump.clusters_of(id),
            (None, Some(address)) => dump.clusters_at(address),
            (None, None) => None,
        };
        let findings = diagnose(&dump, clusters);
        cx.output("==> Validation");
        for (is_ok, text, advice) in &findings {
            let (sign, color) = if *is_ok { ('✓', "32") } else { ('!', "31") };
            let line = strip_control_chars(&format!(" {sign} {text}")).into_owned();
            cx.content(if cx.colour { format!("\x1b[{color}m{line}\x1b[0m") } else { line });
            if !is_ok {
                cx.output(format!("  -> {advice}"));
            }
        }
        if findings.iter().all(|(is_ok, ..)| *is_ok) {
            cx.output(
                "\nIf you are still experiencing issues, you can:\n  -> Check intentions to ensure the upstream allows traffic from this source\n  \
                 -> If using transparent proxy, ensure DNS resolution is to the same IP you have verified here",
            );
        }
        Ok(())
    }
}
