//! The ACL permission matrix: sends each row of [`table`] with each kind of token to a server with
//! default deny.

mod agents;
mod compare;
mod fixtures;
mod hidden;
mod openapi;
mod page;
pub mod table;

use crate::support::{Response, request_within};
use fixtures::{Fixtures, MANAGEMENT};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use table::{DNS_QUERIES, DnsQuery, Enforcement, GROUPS, Grant, LISTING, Missing, OK_OR_MISSING, Row};

/// The kinds of token, in the order in which they are tried. The one that succeeds comes last, so
/// the state does not change earlier.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Column {
    None,
    Anonymous,
    Unknown,
    Foreign,
    TooLow(usize),
    Expired,
    Exact,
}

/// The header that indicates that ACLs removed results from a response.
const FILTERED: &str = "x-consul-results-filtered-by-acls";
/// A secret that no token has.
const UNKNOWN: &str = "1b6e2f3c-7d7a-4d1f-9a53-0e5d8c4b2a10";
/// The error for an unknown or expired secret, or one that is local to another datacenter.
const NOT_FOUND: &str = "ACL not found";

impl Grant {
    /// Returns the rule that grants exactly this permission.
    fn rule(&self) -> String {
        self.rule_for_level(self.level)
    }

    /// Returns the rule for the next lower access level.
    fn lower_rule(&self) -> String {
        self.rule_for_level(match self.level {
            "write" | "list" => "read",
            _ => "deny",
        })
    }

    fn rule_for_level(&self, level: &str) -> String {
        match self.name {
            "" if !self.resource.ends_with("_prefix") => format!("{} = \"{level}\"\n", self.resource),
            // Intention permissions are part of the service rule.
            name if self.resource == "intention" => {
                format!("service {name:?} {{ policy = \"read\" intentions = \"{level}\" }}\n")
            }
            name => format!("{} {name:?} {{ policy = \"{level}\" }}\n", self.resource),
        }
    }

    /// Formats the permission as in a denial, such as `'key:write' on "app/color"`.
    fn permission_in_denial(&self) -> String {
        let resource = self.resource.trim_end_matches("_prefix");
        let scope = match self.name {
            "" if self.resource.ends_with("_prefix") => format!(" on \"all {resource}s\""),
            "" => String::new(),
            name => format!(" on {name:?}"),
        };
        format!("'{resource}:{}'{scope}", self.level)
    }
}

/// Returns the rules for these grants, with grant number `too_low` lowered by one level.
fn rules(grants: &[Grant], too_low: Option<usize>) -> String {
    let rule =
        |(number, grant): (usize, &Grant)| if too_low == Some(number) { grant.lower_rule() } else { grant.rule() };
    grants.iter().enumerate().map(rule).collect()
}

/// The expected response for one cell of the matrix.
#[derive(Debug, Default)]
struct Expected {
    status: u16,
    /// The whole body.
    body: Option<String>,
    /// A substring of the body.
    contains: Option<String>,
    lacks: Option<String>,
    /// Whether `X-Consul-Results-Filtered-By-ACLs: true` is present.
    filtered: Option<bool>,
}

fn denial_message(row: &Row, column: Column, accessor: &str) -> String {
    let number = if let Column::TooLow(number) = column { number } else { 0 };
    let lacking = row.denial_names.unwrap_or(row.grants[number]).permission_in_denial();
    if matches!(column, Column::None | Column::Anonymous) {
        return format!(
            "Permission denied: anonymous token lacks permission {lacking}. The anonymous token is used implicitly when a \
             request does not specify a token."
        );
    }
    format!("Permission denied: token with AccessorID '{accessor}' lacks permission {lacking}")
}

fn expected(row: &Row, column: Column, accessor: &str) -> Expected {
    let error_response =
        |status: u16, body: &str| Expected { status, body: Some(body.to_owned()), ..Expected::default() };
    let unknown = matches!(column, Column::Unknown | Column::Foreign | Column::Expired);
    match row.kind {
        Enforcement::Open => Expected { status: row.granted, ..Expected::default() },
        Enforcement::Logout if column == Column::None => error_response(401, "Supplied token does not exist"),
        _ if unknown => error_response(403, NOT_FOUND),
        Enforcement::Logout => error_response(403, "Permission denied: token wasn't created via login"),
        Enforcement::OwnToken if column == Column::None => error_response(403, "token does not exist: ACL not found"),
        Enforcement::AnyToken | Enforcement::OwnToken => Expected { status: row.granted, ..Expected::default() },
        Enforcement::Hidden { shows, .. } if column == Column::Exact => {
            Expected { status: row.granted, contains: Some(shows.to_owned()), ..Expected::default() }
        }
        _ if column == Column::Exact => Expected { status: row.granted, ..Expected::default() },
        Enforcement::Hidden { shows: "", .. } => Expected { status: row.granted, ..Expected::default() },
        Enforcement::Hidden { status, shows } => Expected {
            status,
            lacks: Some(shows.to_owned()),
            // A response that may be a 404 does not reliably carry the header.
            filtered: (status != OK_OR_MISSING).then_some(column != Column::None),
            ..Expected::default()
        },
        Enforcement::Denied => error_response(403, &denial_message(row, column, accessor)),
        Enforcement::DeniedBare => error_response(403, "Permission denied"),
        Enforcement::FailedInTransaction => {
            let text = Value::from(denial_message(row, column, accessor)).to_string();
            let text = text.trim_matches('"').to_owned();
            Expected { status: 409, contains: Some(text), ..Expected::default() }
        }
    }
}

/// Sends a row's request. For a streaming endpoint, only the response head is read.
fn send(fixtures: &Fixtures, row: &Row, secret: Option<&str>) -> Response {
    let target = format!("{}{}", row.route, fixtures.fill(row.rest));
    let body = match row.body {
        "{snapshot}" => fixtures.snapshot.clone(),
        body => fixtures.fill(body).into_bytes(),
    };
    let headers: Vec<(&str, &str)> = secret.iter().map(|secret| ("X-Consul-Token", *secret)).collect();
    let address = fixtures.server.http_address();
    let response = if row.stream {
        request_head(&address, row.method, &target, &headers)
    } else {
        request_within(Duration::from_secs(60), &address, row.method, &target, &headers, &body)
    };
    response.unwrap_or_else(|error| panic!("{} {target}: {error}\n{}", row.method, fixtures.server.log()))
}

/// Returns the response head, and the body only if it is an error.
fn request_head(address: &str, method: &str, target: &str, headers: &[(&str, &str)]) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    write!(stream, "{method} {target} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n")?;
    let mut reader = BufReader::new(stream);
    let endless = reader.fill_buf()?.starts_with(b"HTTP/1.1 200");
    crate::support::read_response(&mut reader, endless)
}

/// Describes how a response differs from the expectation, if it does.
fn mismatch(response: &Response, expected: &Expected, fixtures: &Fixtures) -> Option<String> {
    let text = response.text();
    let filtered = response.header(FILTERED);
    let excerpt: String = text.chars().take(300).collect();
    let is_ok_or_missing = expected.status == OK_OR_MISSING && matches!(response.status, 200 | 404);
    if response.status != expected.status && !is_ok_or_missing {
        return Some(format!("{} instead of {}: {excerpt}", response.status, expected.status));
    }
    if let Some(body) = expected.body.as_ref().filter(|body| **body != text) {
        return Some(format!("\n     {excerpt}\n     instead of\n     {body}"));
    }
    if let Some(part) = expected.contains.as_ref().map(|part| fixtures.fill(part)).filter(|part| !text.contains(part)) {
        return Some(format!("no {part} in {excerpt}"));
    }
    if let Some(part) = expected.lacks.as_ref().map(|part| fixtures.fill(part)).filter(|part| text.contains(part)) {
        return Some(format!("{part} in {excerpt}"));
    }
    match expected.filtered {
        Some(true) if filtered != Some("true") => Some(format!("the filtered header is missing: {excerpt}")),
        Some(false) if filtered.is_some() => Some("the filtered header is sent to a caller without a token".into()),
        _ => None,
    }
}

fn columns(grants: &[Grant]) -> impl Iterator<Item = Column> {
    let too_low = (0..grants.len()).map(Column::TooLow).collect::<Vec<_>>();
    [Column::None, Column::Anonymous, Column::Unknown, Column::Foreign].into_iter().chain(too_low)
}

/// Tries each row with each kind of token. Successful requests come last, so the state does not
/// change earlier.
fn try_all(fixtures: &mut Fixtures, rows: &[&Row]) {
    let mut wrong = Vec::new();
    let mut cells = 0;
    let mut cell = |fixtures: &mut Fixtures, row: &Row, column: Column| {
        let (accessor, secret) = fixtures.token(row.grants, column);
        cells += 1;
        // A grant may take a moment to replicate, so it is retried. A denial must hold immediately.
        let started = Instant::now();
        let problem = loop {
            let response = send(fixtures, row, secret.as_deref());
            let problem = mismatch(&response, &expected(row, column, &accessor), fixtures);
            if problem.is_none() || column != Column::Exact || started.elapsed() > Duration::from_secs(10) {
                break problem;
            }
        };
        if let Some(problem) = problem {
            wrong.push(format!("{} {}{} ({}) {column:?}: {problem}", row.method, row.route, row.rest, row.note));
        }
    };
    for row in rows {
        columns(row.grants).for_each(|column| cell(fixtures, row, column));
    }
    fixtures.wait_expired();
    rows.iter().for_each(|row| cell(fixtures, row, Column::Expired));
    // The snapshot must contain the tokens that are used after it is restored.
    rows.iter().for_each(|row| drop(fixtures.token(row.grants, Column::Exact)));
    fixtures.take_snapshot();
    rows.iter().for_each(|row| cell(fixtures, row, Column::Exact));
    assert!(wrong.is_empty(), "{} of {cells} cells:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn every_endpoint_treats_every_kind_of_token_as_in_the_table() {
    let rows: Vec<&Row> = GROUPS.iter().flat_map(|group| group.rows).collect();
    try_all(&mut Fixtures::start(), &rows);
}

#[test]
fn key_list_policy_requires_the_list_permission() {
    let rows: Vec<&Row> = LISTING.rows.iter().collect();
    try_all(&mut Fixtures::with_acl_settings("enable_key_list_policy = true"), &rows);
}

#[test]
fn dns_names_resolve_only_for_tokens_that_can_read_them() {
    let mut fixtures = Fixtures::start();
    let mut wrong = Vec::new();
    let mut check_cell = |fixtures: &mut Fixtures, query: &DnsQuery, column: Column| {
        let (_, secret) = fixtures.token(query.grants, column);
        fixtures.dns_token(secret.as_deref().unwrap_or(""));
        let (code, data) = fixtures.lookup(query.name, query.kind);
        let shows = fixtures.fill(query.shows);
        let unknown = matches!(column, Column::Unknown | Column::Foreign | Column::Expired);
        let readable = query.grants.is_empty() || column == Column::Exact;
        let expected = match query.missing {
            Missing::Name if readable => "NoError",
            Missing::Name if unknown => "ServFail",
            Missing::Name => "NXDomain",
            Missing::Records => "NoError",
        };
        if code != expected || data.iter().any(|data| data.contains(&shows)) != readable {
            wrong.push(format!("{} {} {column:?}: {code} {data:?} instead of {expected}", query.name, query.kind));
        }
    };
    for query in DNS_QUERIES {
        columns(query.grants).for_each(|column| check_cell(&mut fixtures, query, column));
        check_cell(&mut fixtures, query, Column::Exact);
    }
    fixtures.wait_expired();
    DNS_QUERIES.iter().for_each(|query| check_cell(&mut fixtures, query, Column::Expired));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_endpoint_and_method_is_in_the_table() {
    let in_table: BTreeSet<(&str, &str)> =
        GROUPS.iter().flat_map(|group| group.rows).map(|row| (row.route, row.method)).collect();
    let mut missing = Vec::new();
    let mut routed = BTreeSet::new();
    for (path, methods) in tribune::http::routes::endpoints() {
        for method in methods.split(',') {
            routed.insert((path, method));
            if !in_table.contains(&(path, method)) {
                missing.push(format!("{method} {path}"));
            }
        }
    }
    assert!(missing.is_empty(), "endpoints without a row in tests/it/matrix/table.rs: {missing:?}");
    let stale_rows: Vec<_> = in_table.difference(&routed).collect();
    assert!(stale_rows.is_empty(), "rows without an endpoint: {stale_rows:?}");
}

#[test]
fn the_page_on_permissions_is_what_the_table_renders() {
    page::check();
}

#[test]
fn local_token_of_the_primary_is_denied_in_another_datacenter() {
    let fixtures = Fixtures::start();
    let created =
        fixtures.manage("PUT", "/v1/acl/token", r#"{"Local": true, "Policies": [{"Name": "global-management"}]}"#);
    let secret = created["SecretID"].as_str().expect("a secret");
    let response = fixtures.other.send_with("GET", "/v1/kv/a", &[("X-Consul-Token", secret)], "");
    assert_eq!(response.status, 403, "{}", response.text());
    let response = fixtures.other.send_with("GET", "/v1/kv/a", &[("X-Consul-Token", MANAGEMENT)], "");
    assert_eq!(response.status, 404, "a global token works in both: {}", response.text());
}
