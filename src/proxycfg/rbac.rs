//! Translates intentions into the RBAC rules of a listener (`spec/mesh.md` 8.2, 13.3).

use crate::data_sources::{Inputs, Missing};
use std::collections::BTreeSet;
use std::sync::Arc;
use tribune_mesh::entries::JwtProvider;
use tribune_mesh::entries::intentions::{HeaderPermission, HttpPermission, Permission};
use tribune_mesh::entries::parts::WILDCARD;
use tribune_mesh::intention::Intention;
use tribune_mesh::proxy_state::{self as model, Action, FieldMatch, PathMatch, RequestMatch, Rule, Rules, Source};
use tribune_mesh::proxy_state::{JwtRules, ValueMatch, Verdict};
use tribune_messages::mesh::MeshPeer;

/// Parses an action. Anything other than `allow` denies.
fn action(name: &str) -> Action {
    if name == "allow" { Action::Allow } else { Action::Deny }
}

/// Builds RBAC rules from intentions in precedence order. Sources are distinguished by trust
/// domain: the local one, or that of a peer. Intentions for unknown peers are skipped.
pub fn rules(
    intentions: &[Intention],
    providers: &[Arc<JwtProvider>],
    open_by_default: bool,
    (own_domain, peers): (&str, &[MeshPeer]),
) -> Rules {
    let rule = |intention: &Intention| {
        let Intention { source_name, destination_name, source_peer, .. } = intention;
        let (from, trust_domain) = match source_peer.as_str() {
            "" => (String::new(), own_domain),
            peer => (format!("peer:{peer}/"), &*peers.iter().find(|known| known.name == peer)?.trust_domain),
        };
        let service = Some(source_name).filter(|name| *name != WILDCARD).cloned();
        Some(Rule {
            name: format!("{from}{source_name} => {destination_name}"),
            source: Source { trust_domain: trust_domain.to_owned(), service },
            verdict: verdict(intention, providers),
        })
    };
    let default = if open_by_default { Action::Allow } else { Action::Deny };
    Rules { rules: intentions.iter().filter_map(rule).collect(), default }
}

/// Returns the names of the JWT providers that an intention refers to.
fn provider_names(intention: &Intention) -> impl Iterator<Item = &str> {
    let single = intention.permissions.iter().filter_map(|permission| permission.jwt.as_ref());
    let requirements = intention.jwt.iter().chain(single);
    requirements.flat_map(|requirements| &requirements.providers).map(|provider| provider.name.as_str())
}

/// Returns the JWT providers that intentions refer to. Unavailable ones are omitted, so none of
/// their tokens is valid.
///
/// # Errors
/// Returns an error while a provider's query is pending.
pub fn providers(inputs: &Inputs<'_>, intentions: &[Intention]) -> Result<Vec<Arc<JwtProvider>>, Missing> {
    let names: BTreeSet<&str> = intentions.iter().flat_map(provider_names).collect();
    // Request all inputs before returning early, so that their queries run concurrently.
    let results: Vec<_> = names.into_iter().map(|name| inputs.jwt_provider(name.to_owned())).collect();
    let results = results.into_iter().filter(|provider| *provider != Err(Missing::Unavailable));
    results.map(|provider| provider.map(|provider| Arc::new(provider.clone()))).collect()
}

fn verdict(intention: &Intention, providers: &[Arc<JwtProvider>]) -> Verdict {
    let needs_token = intention.jwt.is_some() || intention.permissions.iter().any(|one| one.jwt.is_some());
    let fallback = intention.permissions.is_empty().then(|| action(&intention.action));
    match fallback {
        Some(action) if !needs_token => Verdict::Always(action),
        None if !needs_token => Verdict::Requests(intention.permissions.iter().map(permission).collect()),
        fallback => {
            let named = |provider: &&Arc<JwtProvider>| provider_names(intention).any(|name| name == provider.name);
            Verdict::Jwt(Arc::new(JwtRules {
                providers: providers.iter().filter(named).cloned().collect(),
                required: intention.jwt.clone(),
                permissions: intention.permissions.iter().map(|one| (permission(one), one.jwt.clone())).collect(),
                fallback,
            }))
        }
    }
}

fn permission(permission: &Permission) -> model::Permission {
    model::Permission {
        action: action(&permission.action),
        matches: permission.http.as_ref().map(request).unwrap_or_default(),
    }
}

/// Builds a path condition from whichever argument is set.
pub fn path(exact: &str, prefix: &str, regex: &str) -> PathMatch {
    match (exact, prefix, regex) {
        ("", "", "") => PathMatch::Any,
        ("", "", regex) => PathMatch::Regex(regex.to_owned()),
        ("", prefix, _) => PathMatch::Prefix(prefix.to_owned()),
        (exact, ..) => PathMatch::Exact(exact.to_owned()),
    }
}

/// A constructor of a value condition.
type Form = fn(String) -> ValueMatch;

/// Builds a value condition from whichever of exact, prefix, suffix, contains and regex is set.
pub fn value([exact, prefix, suffix, contains, regex]: [&str; 5]) -> ValueMatch {
    let forms: [(&str, Form); 5] = [
        (exact, ValueMatch::Exact),
        (prefix, ValueMatch::Prefix),
        (suffix, ValueMatch::Suffix),
        (contains, ValueMatch::Contains),
        (regex, ValueMatch::Regex),
    ];
    let given = forms.into_iter().find(|(text, _)| !text.is_empty());
    given.map_or(ValueMatch::Present, |(text, form)| form(text.to_owned()))
}

fn request(http: &HttpPermission) -> RequestMatch {
    let header = |header: &HeaderPermission| FieldMatch {
        name: header.name.clone(),
        value: value([&header.exact, &header.prefix, &header.suffix, &header.contains, &header.regex]),
        ignore_case: header.ignore_case,
        invert: header.invert,
    };
    RequestMatch {
        path: path(&http.path_exact, &http.path_prefix, &http.path_regex),
        headers: http.header.iter().map(header).collect(),
        methods: http.methods.clone(),
        ..RequestMatch::default()
    }
}
