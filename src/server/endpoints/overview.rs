//! Builds the health overview of a datacenter (`tribune_types::overview`) from ACL-filtered rows.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tribune_types::name::folded;
use tribune_types::node::NodeInfo;
use tribune_types::overview::*;
use tribune_types::{CheckStatus, HealthCheck, NodeService, Timestamp};

/// Maximum number of problems listed.
const MAX_PROBLEMS: usize = 200;
/// Maximum number of occurrences listed per problem.
const MAX_OCCURRENCES: usize = 10;
/// Maximum number of affected services listed per problem.
const MAX_AFFECTED: usize = 50;
/// Maximum length of the summary line of a check's output.
const MAX_LINE_BYTES: usize = 300;
/// How much of the output is searched for that line.
const READ_BYTES: usize = 4096;
/// Maximum number of tags per service, and of values per metadata key.
const MAX_VALUES: usize = 50;
/// Maximum number of maintenance reasons per service.
const MAX_REASONS: usize = 3;

/// State of a node, an instance or a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum State {
    #[default]
    Passing,
    Maintenance,
    Warning,
    Critical,
}

/// A state with the time at which it began.
#[derive(Clone, Copy, Debug, Default)]
struct TimedState {
    state: State,
    since: Timestamp,
}

impl TimedState {
    /// Returns the state of a check. An unknown status counts as a warning, because it does not
    /// exclude an instance.
    fn from_check(check: &HealthCheck) -> TimedState {
        let state = match check.known_status() {
            _ if check.is_maintenance() => State::Maintenance,
            Some(CheckStatus::Passing) => State::Passing,
            Some(CheckStatus::Critical) => State::Critical,
            Some(CheckStatus::Warning) | None => State::Warning,
        };
        TimedState { state, since: check.since }
    }

    /// Combines two states that apply to the same node or instance. Maintenance wins, because it
    /// explains other failures.
    fn combine(self, other: TimedState) -> TimedState {
        match (self.state, other.state) {
            (State::Maintenance, State::Maintenance) => self.worse(other),
            (State::Maintenance, _) => self,
            (_, State::Maintenance) => other,
            _ => self.worse(other),
        }
    }

    /// Returns the worse state. For equal states, passing dates from the last recovery and the
    /// others from the first failure.
    fn worse(self, other: TimedState) -> TimedState {
        if self.state != other.state {
            return if self.state > other.state { self } else { other };
        }
        let since =
            if self.state == State::Passing { self.since.max(other.since) } else { self.since.min(other.since) };
        TimedState { since, ..self }
    }
}

fn count(counts: &mut StateCounts, state: State) {
    counts.total += 1;
    *match state {
        State::Passing => &mut counts.passing,
        State::Maintenance => &mut counts.maintenance,
        State::Warning => &mut counts.warning,
        State::Critical => &mut counts.critical,
    } += 1;
}

/// Returns true if service discovery would return no instances.
fn is_down(counts: &StateCounts) -> bool {
    counts.passing + counts.warning == 0
}

/// Accumulates the instances of one service.
#[derive(Default)]
struct Tally<'a> {
    summary: ServiceHealth,
    health: TimedState,
    tags: BTreeSet<&'a str>,
    meta: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> Tally<'a> {
    fn add(&mut self, info: &'a NodeInfo, service: &'a NodeService, health: TimedState) {
        let summary = &mut self.summary;
        if summary.instances.total == 0 {
            (summary.name, summary.kind) = (service.service.clone(), service.kind.clone());
        }
        count(&mut summary.instances, health.state);
        if summary.nodes.last() != Some(&info.node) {
            summary.nodes.push(info.node.clone());
        }
        let host = if service.address.is_empty() { &info.address } else { &service.address };
        summary.addresses.push(format!("{host}:{}", service.port));
        let keep = |values: &mut BTreeSet<&'a str>, value: &'a str| {
            if values.len() < MAX_VALUES {
                values.insert(value);
            }
        };
        service.tags.iter().flatten().for_each(|tag| keep(&mut self.tags, tag));
        service.meta.iter().flatten().for_each(|(key, value)| keep(self.meta.entry(key).or_default(), value));
        self.health = self.health.worse(health);
    }

    fn add_maintenance_reason(&mut self, info: &NodeInfo, check: &HealthCheck) {
        let reason = MaintenanceReason { node: info.node.clone(), text: summary_line(&check.notes) };
        if self.summary.reasons.len() < MAX_REASONS && !self.summary.reasons.contains(&reason) {
            self.summary.reasons.push(reason);
        }
    }

    fn finish(self) -> ServiceHealth {
        let pairs = self.meta.iter().flat_map(|(key, values)| values.iter().map(move |value| format!("{key}={value}")));
        ServiceHealth {
            tags: self.tags.into_iter().map(str::to_owned).collect(),
            meta: pairs.collect(),
            since: self.health.since,
            ..self.summary
        }
    }
}

/// Returns the sort rank of a service, with the least healthy first.
fn rank(counts: &StateCounts) -> u8 {
    match counts {
        counts if counts.critical > 0 && is_down(counts) => 0,
        StateCounts { critical: 1.., .. } => 1,
        StateCounts { warning: 1.., .. } => 2,
        StateCounts { maintenance: 1.., .. } => 3,
        _ => 4,
    }
}

/// Accumulates the occurrences of one problem. Services are indexes into
/// `OverviewBuilder::services`.
#[derive(Default)]
struct ProblemBuilder<'a> {
    occurrences: Vec<(&'a HealthCheck, &'a str)>,
    down: BTreeMap<usize, usize>,
}

impl ProblemBuilder<'_> {
    fn finish(mut self, state: State, services: &[Tally<'_>]) -> Problem {
        self.occurrences.sort_by_key(|(check, node)| (Reverse(check.since), *node));
        let occurrence = |(check, node): &(&HealthCheck, &str)| FailingCheck {
            node: (*node).to_owned(),
            check_id: check.check_id.clone(),
            service_id: check.service_id.clone(),
            output: summary_line(&check.output),
            since: check.since,
        };
        let affected = |(service, down): (&usize, &usize)| {
            let summary = &services[*service].summary;
            (
                !is_down(&summary.instances),
                AffectedService { service: summary.name.clone(), down: *down, total: summary.instances.total },
            )
        };
        let mut affects: Vec<(bool, AffectedService)> = self.down.iter().map(affected).collect();
        affects.sort_by(|a, b| (a.0, &a.1.service).cmp(&(b.0, &b.1.service)));
        let (first, _) = self.occurrences[0];
        Problem {
            status: if state == State::Critical { CheckStatus::Critical } else { CheckStatus::Warning }.to_string(),
            name: first.name.clone(),
            service: first.service_name.clone(),
            since: self.occurrences.iter().map(|(check, _)| check.since).min().unwrap_or_default(),
            count: self.occurrences.len(),
            places: self.occurrences.iter().take(MAX_OCCURRENCES).map(occurrence).collect(),
            more_affected: affects.len().saturating_sub(MAX_AFFECTED),
            affects: affects.into_iter().take(MAX_AFFECTED).map(|(_, affected)| affected).collect(),
        }
    }
}

/// Returns the first line that contains a letter or digit, truncated.
fn summary_line(text: &str) -> String {
    let has_content = |line: &&str| line.contains(char::is_alphanumeric);
    let text = strip_ansi(truncate(text, READ_BYTES));
    truncate(text.lines().find(has_content).unwrap_or_default().trim(), MAX_LINE_BYTES).to_owned()
}

/// Removes ANSI escape sequences.
fn strip_ansi(text: &str) -> String {
    let after_sequence = |part| {
        let codes = str::strip_prefix(part, '[')?;
        Some(codes.split_once(|letter| ('@'..='~').contains(&letter))?.1)
    };
    let mut parts = text.split('\u{1b}');
    let first = parts.next();
    first.into_iter().chain(parts.map(|part| after_sequence(part).unwrap_or(part))).collect()
}

/// Truncates to at most `bytes` at a character boundary.
fn truncate(text: &str, bytes: usize) -> &str {
    let mut ends = (0..=bytes.min(text.len())).rev();
    ends.find_map(|end| text.split_at_checked(end)).map_or("", |(start, _)| start)
}

/// Accumulates nodes, services and problems for the overview.
#[derive(Default)]
struct OverviewBuilder<'a> {
    nodes: StateCounts,
    services: Vec<Tally<'a>>,
    /// Indexes into `services`.
    by_name: HashMap<Cow<'a, str>, usize>,
    /// Keyed by state, check name and service.
    groups: HashMap<(State, &'a str, Cow<'a, str>), ProblemBuilder<'a>>,
}

impl<'a> OverviewBuilder<'a> {
    fn add(&mut self, info: &'a NodeInfo) {
        let mut node = TimedState::default();
        let mut instances: HashMap<Cow<'a, str>, TimedState> = HashMap::new();
        for check in &info.checks {
            let health = match check.service_id.as_str() {
                "" => &mut node,
                id => instances.entry(folded(id)).or_default(),
            };
            *health = health.combine(TimedState::from_check(check));
        }
        count(&mut self.nodes, node.state);
        let mut numbers: HashMap<Cow<'a, str>, usize> = HashMap::with_capacity(info.services.len());
        for service in &info.services {
            let id = folded(&service.id);
            let health = instances.get(&id).map_or(node, |instance| instance.combine(node));
            let number = *self.by_name.entry(folded(&service.service)).or_insert(self.services.len());
            if number == self.services.len() {
                self.services.push(Tally::default());
            }
            self.services[number].add(info, service, health);
            numbers.insert(id, number);
        }
        for check in info.checks.iter().filter(|check| TimedState::from_check(check).state != State::Passing) {
            let id = folded(&check.service_id);
            let affected: Vec<usize> = match id.is_empty() {
                true => numbers.values().copied().collect(),
                false => numbers.get(&id).copied().into_iter().collect(),
            };
            let in_maintenance = |health: &TimedState| health.state == State::Maintenance;
            if check.is_maintenance() {
                affected.iter().for_each(|number| self.services[*number].add_maintenance_reason(info, check));
            } else if !in_maintenance(&node) && !instances.get(&id).is_some_and(in_maintenance) {
                let key = (TimedState::from_check(check).state, check.name.as_str(), folded(&check.service_name));
                let group = self.groups.entry(key).or_default();
                group.occurrences.push((check, &info.node));
                affected.iter().for_each(|number| *group.down.entry(*number).or_default() += 1);
            }
        }
    }

    fn finish(self) -> Overview {
        let services = self.services;
        let mut groups: Vec<_> = self.groups.into_iter().collect();
        groups.sort_by_cached_key(|((state, name, service), group)| {
            let causes_outage = group.down.keys().any(|number| is_down(&services[*number].summary.instances));
            let newest = group.occurrences.iter().map(|(check, _)| check.since).max();
            let is_partial = *state == State::Critical && !causes_outage;
            (Reverse(*state), is_partial, Reverse(newest), (*name).to_owned(), service.to_string())
        });
        let more_problems = groups.len().saturating_sub(MAX_PROBLEMS);
        let problems = groups.into_iter().take(MAX_PROBLEMS).map(|((state, ..), group)| group.finish(state, &services));
        let problems = problems.collect();
        let mut services: Vec<ServiceHealth> = services.into_iter().map(Tally::finish).collect();
        services.sort_by(|a, b| (rank(&a.instances), &a.name).cmp(&(rank(&b.instances), &b.name)));
        Overview { nodes: self.nodes, problems, more_problems, services, ..Overview::default() }
    }
}

/// Builds the overview from a node dump.
pub fn overview(dump: &[NodeInfo]) -> Overview {
    let mut builder = OverviewBuilder::default();
    dump.iter().for_each(|info| builder.add(info));
    builder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    /// Minutes after some hour; 0 is an unknown time.
    fn at(minute: i64) -> Timestamp {
        if minute == 0 { Timestamp::default() } else { Timestamp::from_unix(1_800_000_000 + 60 * minute) }
    }

    /// Node, instances as `service/id`, checks as name, service id, status and minute.
    type NodeSpec<'a> = (&'a str, &'a [&'a str], &'a [(&'a str, &'a str, &'a str, i64)]);

    fn dump(nodes: &[NodeSpec<'_>]) -> Vec<NodeInfo> {
        let info = |(node, services, checks): &NodeSpec<'_>| {
            let service = |name: &&str| {
                let (service, id) = name.split_once('/').expect("a name and an id");
                Arc::new(NodeService { id: id.into(), service: service.into(), ..NodeService::default() })
            };
            let named = |id: &str| services.iter().find_map(|name| name.strip_suffix(&format!("/{id}"))).unwrap_or("");
            let check = |(name, id, status, minute): &(&str, &str, &str, i64)| {
                Arc::new(HealthCheck {
                    node: (*node).into(),
                    check_id: if *status == "off" { "_node_maintenance" } else { *name }.into(),
                    name: (*name).into(),
                    status: if *status == "off" { "critical" } else { *status }.into(),
                    notes: "a new disk".into(),
                    output: format!("\n---\n{name} is {status}\nmore"),
                    service_id: (*id).into(),
                    service_name: named(id).into(),
                    since: at(*minute),
                    ..HealthCheck::default()
                })
            };
            NodeInfo {
                node: (*node).into(),
                address: "10.0.0.1".into(),
                services: services.iter().map(service).collect(),
                checks: checks.iter().map(check).collect(),
                ..NodeInfo::default()
            }
        };
        nodes.iter().map(info).collect()
    }

    fn affects(problem: &Problem) -> Vec<(&str, usize, usize)> {
        problem.affects.iter().map(|one| (one.service.as_str(), one.down, one.total)).collect()
    }

    #[test]
    fn dead_node_is_listed_with_the_affected_services() {
        let found = overview(&dump(&[
            ("db-1", &["db/0", "web/1", "web/2"], &[("serf", "", "critical", 5), ("pool", "0", "critical", 9)]),
            ("db-2", &["web/3"], &[("serf", "", "passing", 1)]),
            ("db-3", &["web/4"], &[("load", "4", "warning", 8), ("full", "4", "critical", 7)]),
        ]));
        let problems: Vec<_> = found.problems.iter().map(|one| (one.name.as_str(), one.status.as_str())).collect();
        assert_eq!(problems, [("pool", "critical"), ("serf", "critical"), ("full", "critical"), ("load", "warning")]);
        let [pool, serf, ..] = &found.problems[..] else { panic!("{found:?}") };
        assert_eq!((affects(pool), affects(serf)), (vec![("db", 1, 1)], vec![("db", 1, 1), ("web", 2, 4)]));
        assert_eq!((serf.since, serf.places[0].output.as_str()), (at(5), "serf is critical"));
        let nodes = StateCounts { total: 3, passing: 2, critical: 1, ..StateCounts::default() };
        assert_eq!(found.nodes, nodes);
        let services: Vec<_> = found.services.iter().map(|one| (one.name.as_str(), one.instances, one.since)).collect();
        let db = StateCounts { total: 1, critical: 1, ..StateCounts::default() };
        let web = StateCounts { total: 4, passing: 1, critical: 3, ..StateCounts::default() };
        assert_eq!(services, [("db", db, at(5)), ("web", web, at(5))]);
    }

    #[test]
    fn same_check_is_grouped_and_dated_from_first_failure() {
        let found = overview(&dump(&[
            ("a", &["web/1"], &[("http", "1", "critical", 3)]),
            ("b", &["web/1"], &[("http", "1", "critical", 8)]),
            ("c", &["web/1"], &[("http", "1", "passing", 9)]),
            ("d", &["api/1"], &[("http", "1", "odd", 0)]),
        ]));
        let [web, api] = &found.problems[..] else { panic!("{found:?}") };
        assert_eq!((web.count, web.since, web.places[0].node.as_str()), (2, at(3), "b"));
        assert_eq!((api.status.as_str(), api.since), ("warning", at(0)), "an unknown status counts as a warning");
    }

    #[test]
    fn maintenance_suppresses_other_problems() {
        let checks = [("Node Maintenance", "", "off", 4), ("serf", "", "critical", 5), ("http", "1", "critical", 6)];
        let found = overview(&dump(&[("a", &["web/1", "web/2"], &checks), ("b", &["web/1"], &[])]));
        assert!(found.problems.is_empty(), "{found:?}");
        let [web] = &found.services[..] else { panic!("{found:?}") };
        let counts = StateCounts { total: 3, passing: 1, maintenance: 2, ..StateCounts::default() };
        assert_eq!((web.instances, web.since, found.nodes.maintenance), (counts, at(4), 1));
        assert_eq!(web.reasons, [MaintenanceReason { node: "a".into(), text: "a new disk".into() }]);
    }

    #[test]
    fn ansi_sequences_are_stripped() {
        assert_eq!(summary_line("\u{1b}[2K--\n \u{1b}[1;31mred\u{1b}[0m alert\n"), "red alert");
        assert_eq!(summary_line("a\u{1b}"), "a");
    }

    #[test]
    fn overview_size_is_bounded() {
        let names: Vec<String> = (0..300).map(|number| format!("check {number:03}")).collect();
        let mut nodes: Vec<NodeSpec<'_>> = vec![("z", &["web/1"], &[]); 40];
        nodes.iter_mut().for_each(|(.., checks)| *checks = &[("all", "1", "critical", 1)]);
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), "", "warning", 1)).collect();
        let services: Vec<String> = (0..90).map(|number| format!("s{number}/{number}")).collect();
        let services: Vec<&str> = services.iter().map(String::as_str).collect();
        nodes.push(("full", &services, &many));
        let mut rows = dump(&nodes);
        let check = Arc::make_mut(&mut rows[0].checks[0]);
        check.output = "\u{e9}".repeat(5000);
        let meta = |number: usize| Some([("id".to_owned(), number.to_string())].into());
        for (number, info) in rows.iter_mut().enumerate().take(40) {
            Arc::make_mut(&mut info.services[0]).meta = meta(number);
        }
        let first = rows[0].clone();
        rows.extend((40..80).map(|number| {
            let mut info = first.clone();
            Arc::make_mut(&mut info.services[0]).meta = meta(number);
            info
        }));
        let found = overview(&rows);
        assert_eq!((found.problems.len(), found.more_problems), (MAX_PROBLEMS, 301 - MAX_PROBLEMS));
        let all = &found.problems[0];
        assert_eq!((all.name.as_str(), all.count, all.places.len()), ("all", 80, MAX_OCCURRENCES));
        assert_eq!(all.places[0].output.len(), MAX_LINE_BYTES);
        let one = &found.problems[1];
        assert_eq!((one.affects.len(), one.more_affected), (MAX_AFFECTED, 90 - MAX_AFFECTED));
        let web = found.services.iter().find(|service| service.name == "web").expect("listed");
        assert_eq!(web.meta.len(), MAX_VALUES);
    }
}
