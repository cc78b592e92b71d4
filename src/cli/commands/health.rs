//! `health`: summarizes failing checks and configuration faults, with their causes, duration and
//! impact.

use crate::connect::connect;
use crate::flags::{Api, Format, Server};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use std::fmt::Write;
use tribune_client::{Client, Error, Method, Params};
use tribune_types::name::is_same;
use tribune_types::overview::{AffectedService, Fault, Overview, Problem, ServerSummary, ServiceHealth, StateCounts};
use tribune_types::{ErrorKind, Timestamp};

/// The `health` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["health"],
    "Show what is failing, why and since when",
    "Usage: {program} health [options] [SERVICE]

  Shows the health of the servers and services in the datacenter. Lists every
  failing check with the first line of its output, how long it has been
  failing and the services it affects, as well as mesh and cross-datacenter
  configuration that cannot work. With SERVICE, shows only that service.

      $ {program} health
      $ {program} health web

  Exits with code 2 if a check is critical or a server is unhealthy, so that
  scripts can wait for recovery. Warnings and maintenance mode do not count.
  With SERVICE, only its instances and their nodes count. Exits with code 1 if
  the token cannot read any server, service or check.

      $ until {program} health web >/dev/null; do sleep 1; done",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[arg(num_args = 0..=1, add = NameSource::Services.completer())]
    args: Vec<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<Server, ()>,
}

/// The error for an overview that [`is_empty`].
const NOTHING_VISIBLE: &str = "Error! No servers, services or checks are visible. If ACLs are enabled, use a token with \
    operator:read, node:read and service:read";

/// Returns whether the overview contains nothing from which health could be judged.
fn is_empty(overview: &Overview) -> bool {
    overview.servers.is_none() && overview.services.is_empty() && overview.problems.is_empty()
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let (mut overview, has_leader) =
            cx.block_on(read(&client, self.api.server.params())).or_exit("Error reading the health overview")?;
        if let Some(service) = self.args.first() {
            filter_to_service(&mut overview, service)?;
        }
        if has_leader && is_empty(&overview) {
            return Err(Exit::error(NOTHING_VISIBLE));
        }
        if !self.format.print_if_json(cx, &overview)? {
            cx.output(render(&overview, has_leader, Timestamp::now()));
        }
        let is_degraded = |servers: &ServerSummary| servers.healthy < servers.total;
        let is_critical = overview.problems.iter().any(|problem| problem.status == "critical")
            || overview.services.iter().any(|service| service.instances.critical > 0)
            || self.args.is_empty() && (!has_leader || overview.servers.as_ref().is_some_and(is_degraded));
        Exit::from_code(if is_critical { 2 } else { 0 })
    }
}

/// Fetches the overview and whether there is a leader. Without a leader, falls back to a stale
/// read.
async fn read(client: &Client, params: Params) -> Result<(Overview, bool), Error> {
    let fetch = async |params| client.send(Method::GET, "/v1/internal/ui/overview", params, None).await;
    let mut response = fetch(params.clone()).await?;
    if ErrorKind::from_message(String::from_utf8_lossy(&response.body).trim()) == Some(ErrorKind::NoLeader) {
        response = fetch(params.with("stale", "")).await?;
    }
    let has_leader = response.headers.get("x-consul-knownleader").is_none_or(|known| known != "false");
    Ok((response.success()?.json()?, has_leader))
}

/// Filters the overview down to one service.
fn filter_to_service(overview: &mut Overview, name: &str) -> Result<(), Exit> {
    overview.services.retain(|service| is_same(&service.name, name));
    let involves_service = |fault: &Fault| fault.services.iter().any(|service| is_same(service, name));
    overview.servers.iter_mut().for_each(|servers| servers.faults.retain(involves_service));
    // A missing service can still be the subject of a fault, for example as an upstream.
    let has_faults = overview.servers.as_ref().is_some_and(|servers| !servers.faults.is_empty());
    if overview.services.is_empty() && !has_faults {
        return Err(Exit::error(format!("Error! Service {name:?} does not exist, or your token cannot read it")));
    }
    let concerns = |problem: &Problem| problem.affects.iter().any(|affected| is_same(&affected.service, name));
    overview.problems.retain(concerns);
    overview.more_problems = 0;
    Ok(())
}

/// Renders the human-readable report.
fn render(overview: &Overview, has_leader: bool, now: Timestamp) -> String {
    let mut page = Page { text: String::new(), now };
    page.servers(&overview.datacenter, overview.servers.as_ref(), has_leader);
    let faults = overview.servers.as_ref().map_or(&[][..], |servers| &servers.faults);
    page.services(&overview.services);
    for Fault { text, remedy, .. } in faults {
        page.line("");
        page.line(&format!("fault     {text}"));
        page.line(&format!("          {remedy}"));
    }
    for problem in &overview.problems {
        page.line("");
        page.problem(problem);
    }
    let is_partial = overview.servers.is_none() || overview.services.is_empty();
    let end = match (overview.more_problems, overview.problems.is_empty() && faults.is_empty()) {
        (0, true) if has_leader && is_partial => "No problems are visible to your token.".to_owned(),
        (0, true) if has_leader => "No problems found.".to_owned(),
        (0, _) => String::new(),
        (more, _) => format!("and {more} more problems"),
    };
    page.line("");
    page.line(&end);
    page.text.trim_end().to_owned()
}

/// Suffix for server health without a leader, since only the leader tracks it.
const LAST_KNOWN: &str = " (last known state)";

struct Page {
    text: String,
    now: Timestamp,
}

impl Page {
    /// Appends a line, stripping control characters from untrusted names and check output.
    fn line(&mut self, text: &str) {
        self.text.extend(text.chars().filter(|ch| !ch.is_control()));
        self.text.push('\n');
    }

    /// Returns `prefix` and a duration such as `for 14 min`, or an empty string if `since` is
    /// unknown.
    fn duration_since(&self, prefix: &str, since: Timestamp) -> String {
        if since.is_zero() {
            return String::new();
        }
        let seconds = self.now.since(since).0.max(0) / 1_000_000_000;
        let (number, unit) = match seconds {
            0..60 => (seconds, "s"),
            60..3600 => (seconds / 60, "min"),
            3600..172_800 => (seconds / 3600, "h"),
            _ => (seconds / 86400, "days"),
        };
        format!("{prefix}for {number} {unit}")
    }

    fn servers(&mut self, datacenter: &str, servers: Option<&ServerSummary>, has_leader: bool) {
        let summary = servers.map(|ServerSummary { total, healthy, leader, leader_since, .. }| {
            let leads = format!(", led by {leader}{}", self.duration_since(" ", *leader_since));
            format!("{healthy} of {} healthy{}", count(*total, "server"), if has_leader { &leads } else { LAST_KNOWN })
        });
        let summary =
            summary.unwrap_or_else(|| "server health is unavailable, or your token cannot read it".to_owned());
        self.line(&format!("{datacenter}: {summary}"));
        let is_at_risk = |servers: &ServerSummary| servers.failure_tolerance < 1 && servers.healthy < servers.total;
        if !has_leader {
            self.line("No cluster leader: writes will fail, and this report may be stale.");
        } else if servers.is_some_and(is_at_risk) {
            self.line("If another server fails, the cluster will lose quorum and writes will fail.");
        }
    }

    fn services(&mut self, services: &[ServiceHealth]) {
        let all =
            services.iter().fold(StateCounts::default(), |all, ServiceHealth { instances: counts, .. }| StateCounts {
                total: all.total + counts.total,
                passing: all.passing + counts.passing,
                warning: all.warning + counts.warning,
                critical: all.critical + counts.critical,
                maintenance: all.maintenance + counts.maintenance,
            });
        let states = [(all.warning, "with warnings"), (all.critical, "critical"), (all.maintenance, "in maintenance")];
        let mut text = format!("{} of {} healthy", all.passing + all.warning, count(all.total, "instance"));
        for (number, state) in states.iter().filter(|(number, _)| *number > 0) {
            write!(text, ", {number} {state}").expect("writing to a String cannot fail");
        }
        self.line(&text);
        let in_maintenance =
            services.iter().flat_map(|service| service.reasons.iter().map(move |reason| (service, reason)));
        let in_maintenance =
            in_maintenance.map(|(service, reason)| format!("{} on {}: {}", service.name, reason.node, reason.text));
        for text in in_maintenance.collect::<Vec<_>>() {
            self.line(&format!("maintenance  {text}"));
        }
    }

    fn problem(&mut self, problem: &Problem) {
        let Problem { status, name, service, count: check_count, .. } = problem;
        let subject = match (service.as_str(), problem.affects.first()) {
            ("", _) => name.clone(),
            (service, Some(AffectedService { down, total, .. })) => {
                format!("{service}, {down} of {}: {name}", count(*total, "instance"))
            }
            (service, None) => format!("{service}: {name}"),
        };
        self.line(&format!("{status:8}  {subject}{}", self.duration_since(", ", problem.since)));
        for check in &problem.places {
            let output = if check.output.is_empty() { "no output" } else { &check.output };
            self.line(&format!("          {}: {output}", check.node));
        }
        if *check_count > problem.places.len() {
            self.line(&format!("          and {} more checks", check_count - problem.places.len()));
        }
        if service.is_empty() && !problem.affects.is_empty() {
            let affected =
                |one: &AffectedService| format!("{} ({} of {})", one.service, one.down, count(one.total, "instance"));
            let mut affected: Vec<String> = problem.affects.iter().map(affected).collect();
            affected.extend((problem.more_affected > 0).then(|| format!("{} more services", problem.more_affected)));
            self.line(&format!("          affects {}", affected.join(", ")));
        }
    }
}

/// Formats a count with a pluralized noun: `1 server`, `3 servers`.
fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_types::overview::{FailingCheck, MaintenanceReason};

    #[test]
    fn report_lists_problems_and_strips_control_characters() {
        let now = Timestamp::from_unix(1_800_000_000);
        let before = |minutes: i64| Timestamp::from_unix(1_800_000_000 - 60 * minutes);
        let failing_check = |node: &str, output: &str| FailingCheck {
            node: node.into(),
            output: output.into(),
            ..FailingCheck::default()
        };
        let affected = |service: &str, down, total| AffectedService { service: service.into(), down, total };
        let disk = Problem {
            status: "critical".into(),
            name: "Disk usage".into(),
            since: before(14),
            count: 1,
            places: vec![failing_check("db-1", "\u{1b}[2Jfull")],
            affects: vec![affected("db", 1, 1), affected("web", 1, 3)],
            ..Problem::default()
        };
        let slow = Problem {
            status: "warning".into(),
            name: "latency".into(),
            service: "web".into(),
            count: 2,
            places: vec![failing_check("web-1", "")],
            affects: vec![affected("web", 2, 3)],
            ..Problem::default()
        };
        let web = ServiceHealth {
            name: "web".into(),
            instances: StateCounts { total: 4, warning: 2, critical: 1, maintenance: 1, ..StateCounts::default() },
            reasons: vec![MaintenanceReason { node: "web-9".into(), text: "a new disk".into() }],
            ..ServiceHealth::default()
        };
        let servers = ServerSummary {
            total: 3,
            healthy: 2,
            leader: "s1".into(),
            leader_since: before(3000),
            faults: vec![Fault {
                text: "dc9 is unknown".into(),
                remedy: "join it".into(),
                services: vec!["web".into()],
            }],
            ..ServerSummary::default()
        };
        let mut overview = Overview {
            datacenter: "dc1".into(),
            servers: Some(servers),
            problems: vec![disk, slow],
            services: vec![web],
            ..Overview::default()
        };
        let expected = "dc1: 2 of 3 servers healthy, led by s1 for 2 days
If another server fails, the cluster will lose quorum and writes will fail.
2 of 4 instances healthy, 2 with warnings, 1 critical, 1 in maintenance
maintenance  web on web-9: a new disk

fault     dc9 is unknown
          join it

critical  Disk usage, for 14 min
          db-1: [2Jfull
          affects db (1 of 1 instance), web (1 of 3 instances)

warning   web, 2 of 3 instances: latency
          web-1: no output
          and 1 more checks";
        assert_eq!(render(&overview, true, now), expected);
        assert!(filter_to_service(&mut overview.clone(), "nothing").is_err());
        overview.services.push(ServiceHealth { name: "db".into(), ..ServiceHealth::default() });
        for (service, faults) in [("web", 1), ("db", 0)] {
            let mut narrowed = overview.clone();
            assert!(filter_to_service(&mut narrowed, service).is_ok());
            assert_eq!(narrowed.servers.expect("known").faults.len(), faults, "{service}");
        }
        overview.problems.clear();
        let old = render(&overview, false, now);
        assert!(old.starts_with("dc1: 2 of 3 servers healthy (last known state)\nNo cluster leader"), "{old}");
        overview.servers = None;
        for has_leader in [true, false] {
            let report = render(&overview, has_leader, now);
            assert_eq!(report.contains("No cluster leader"), !has_leader, "{report}");
            assert_eq!(report.ends_with("No problems are visible to your token."), has_leader, "{report}");
        }
    }

    #[test]
    fn overview_without_servers_services_or_problems_is_empty() {
        assert!(is_empty(&Overview::default()));
        assert!(!is_empty(&Overview { servers: Some(ServerSummary::default()), ..Overview::default() }));
        assert!(!is_empty(&Overview { services: vec![ServiceHealth::default()], ..Overview::default() }));
        assert!(!is_empty(&Overview { problems: vec![Problem::default()], ..Overview::default() }));
    }
}
