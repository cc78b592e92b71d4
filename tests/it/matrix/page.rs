//! Renders docs/permissions.md. `TRIBUNE_WRITE_DOCS=1 cargo test --test it page_on_permissions`
//! writes it.

use super::table::{DNS_QUERIES, Enforcement, GROUPS, Grant, LISTING, Missing, Row};
use std::fmt::Write;

const HEAD: &str = "\
# Permissions

<!-- Generated from tests/it/matrix/table.rs. To update it, run
`TRIBUNE_WRITE_DOCS=1 cargo test --test it page_on_permissions`. -->

This page lists the ACL permissions that each HTTP request and DNS query requires when ACLs are
enabled and `default_policy` is `deny`. A test sends every row to a server with every kind of token.
In the examples, `node1` is the agent's own node and `db` is another node.

An endpoint either requires a permission, filters its results, accepts any token, or is public.
The header mentioned in the table is `X-Consul-Results-Filtered-By-ACLs: true`.

| Token | Requires a permission | Filtered | Any token | Public |
|---|---|---|---|---|
| none | 403, naming the permission that the anonymous token lacks | filtered, without the header | treated as the anonymous token | allowed |
| the anonymous token | 403, as above | filtered, with the header | allowed | allowed |
| unknown, expired, or local to another datacenter | 403 `ACL not found` | 403 `ACL not found` | 403 `ACL not found` | allowed |
| one level too low (`read` instead of `write`, `deny` instead of `read`) | 403, naming the token and the permission | filtered, with the header | allowed | allowed |
| exactly the required permissions | allowed | all results | allowed | allowed |

";

fn permission(grant: &Grant) -> String {
    let resource = grant.resource.trim_end_matches("_prefix");
    match grant.name {
        "" if grant.resource.ends_with("_prefix") => format!("`{resource}:{}` on all {resource}s", grant.level),
        "" => format!("`{resource}:{}`", grant.level),
        name if grant.resource.ends_with("_prefix") => format!("`{resource}:{}` on the prefix `{name}`", grant.level),
        name => format!("`{resource}:{}` on `{name}`", grant.level),
    }
}

fn needs(grants: &[Grant]) -> String {
    grants.iter().map(permission).collect::<Vec<_>>().join(", ")
}

fn result_without_permission(row: &Row) -> &'static str {
    match row.kind {
        Enforcement::Open => "public",
        Enforcement::AnyToken => "any token",
        Enforcement::OwnToken => "any token; 403 without one",
        Enforcement::Denied => "403",
        Enforcement::DeniedBare => "403 `Permission denied`",
        Enforcement::FailedInTransaction => "409, listed in `Errors`",
        Enforcement::Hidden { status: 409, .. } => "409, as if it did not exist",
        Enforcement::Hidden { status: 404, .. } => "filtered; 404 if no results remain",
        Enforcement::Hidden { .. } => "filtered",
        Enforcement::Logout => "401 without a token, 403 unless an auth method issued it",
    }
}

fn render() -> String {
    let mut text = HEAD.to_owned();
    for group in GROUPS.iter().chain([&LISTING]) {
        let _ = write!(
            text,
            "## {}\n\n| Request | Example | Required ACLs | If missing |\n|---|---|---|---|\n",
            group.title
        );
        for row in group.rows {
            let note = if row.note.is_empty() { String::new() } else { format!(": {}", row.note) };
            let example = if row.rest.is_empty() { String::new() } else { format!("`{}`", row.rest) };
            let (method, route) = (row.method, row.route);
            let _ = writeln!(
                text,
                "| `{method} {route}`{note} | {example} | {} | {} |",
                needs(row.grants),
                result_without_permission(row)
            );
        }
        text.push('\n');
    }
    text.push_str(
        "## DNS\n\n\
         DNS queries use `acl.tokens.dns`, and fall back to `acl.tokens.default` and then to the anonymous\n\
         token. A name that the token may not read returns NXDOMAIN. If the token is unknown, expired or\n\
         local to another datacenter, the response is SERVFAIL.\n\n\
         | Query | Example | Required ACLs | If missing |\n|---|---|---|---|\n",
    );
    for query in DNS_QUERIES {
        let without = match query.missing {
            _ if query.grants.is_empty() => "public",
            Missing::Name => "NXDOMAIN",
            Missing::Records => "records are omitted",
        };
        let (form, name, needs) = (query.form, query.name, needs(query.grants));
        let _ = writeln!(text, "| {form} | `{name}` | {needs} | {without} |");
    }
    text
}

/// Asserts that the page matches the table, or rewrites it if `TRIBUNE_WRITE_DOCS` is set.
pub fn check() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/permissions.md");
    let text = render();
    if std::env::var_os("TRIBUNE_WRITE_DOCS").is_some() {
        std::fs::write(path, &text).expect("the page can be written");
    }
    let page = std::fs::read_to_string(path).expect("the page is there");
    assert!(
        page == text,
        "docs/permissions.md is stale: TRIBUNE_WRITE_DOCS=1 cargo test --test it page_on_permissions"
    );
}
