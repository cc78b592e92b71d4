//! Limits on what a config entry expands to: compiled regular expressions, fields that responses
//! repeat, and discovery chains.
//!
//! The leader enforces them before it proposes a write. Stored entries may predate them, so the
//! state machine and snapshot restore never call [`check`].

use crate::ConfigEntry;
use crate::entries::ServiceIntentions;
use crate::entries::intentions::Source;
use crate::shape::Shaped;
use std::fmt;
use std::time::{Duration, Instant};
use tribune_filter::go_regex::{MAX_COMPILED, compiled_size};

/// Maximum number of regular expressions in an entry.
const MAX_PATTERNS: usize = 1000;

/// Maximum compiled size of all regular expressions in an entry.
const MAX_COMPILED_BYTES: usize = 16 << 20;

/// Maximum time to measure the regular expressions of an entry. Case folding takes time without
/// adding to the compiled size.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a field times the number of copies that one response contains.
pub const MAX_REPEATED_BYTES: usize = 8 << 20;

/// Entries up to this size are validated on a runtime thread, unless they have regular expressions.
const INLINE_BYTES: usize = 64 << 10;

/// The limit that an entry, or something computed from it, exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exceeded {
    /// Number of regular expressions.
    Patterns,
    /// Compiled size of the regular expressions.
    CompiledSize,
    /// Time to compile the regular expressions.
    CompileTime,
    /// Size of all copies of the named field.
    Repeated(&'static str),
    /// Memory for the nodes and targets of a discovery chain, with the limit in bytes.
    ChainNodes(usize),
    /// Memory for the settings that a discovery chain copies from entries, with the limit in bytes.
    ChainSettings(usize),
    /// Total size of the discovery chains that a write affects.
    AffectedChains,
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exceeded::Patterns => write!(f, "config entry has more than {MAX_PATTERNS} regular expressions"),
            Exceeded::CompiledSize => {
                write!(
                    f,
                    "regular expressions of the config entry compile to more than {} MiB",
                    MAX_COMPILED_BYTES >> 20
                )
            }
            Exceeded::CompileTime => {
                write!(f, "regular expressions of the config entry take more than {COMPILE_TIMEOUT:?} to compile")
            }
            Exceeded::Repeated(what) => write!(f, "copies of {what} exceed {} MiB", MAX_REPEATED_BYTES >> 20),
            Exceeded::ChainNodes(limit) => {
                write!(f, "discovery chain is too large: its nodes and targets exceed {} MiB", limit >> 20)
            }
            Exceeded::ChainSettings(limit) => write!(
                f,
                "discovery chain is too large: its routes, headers and other settings exceed {} MiB, counted once per path",
                limit >> 20
            ),
            Exceeded::AffectedChains => {
                f.write_str("the discovery chains that depend on this config entry are too large")
            }
        }
    }
}

impl std::error::Error for Exceeded {}

impl From<Exceeded> for tribune_types::Error {
    fn from(exceeded: Exceeded) -> Self {
        Self::new(exceeded.to_string())
    }
}

/// Returns whether validating an entry may take too long for a runtime thread.
pub fn is_costly(entry: &ConfigEntry) -> bool {
    entry.heap_bytes() > INLINE_BYTES || !patterns(entry).is_empty() || filters(entry).any(tribune_filter::is_costly)
}

/// Checks the limits of a single entry. Call it before [`ConfigEntry::check`], which compiles every
/// regular expression.
///
/// # Errors
/// Returns the limit that the entry exceeds.
pub fn check(entry: &ConfigEntry) -> Result<(), Exceeded> {
    check_repeated(entry)?;
    check_patterns(&patterns(entry), filters(entry).map(tribune_filter::pattern_count).sum())
}

/// Checks the regular expressions of one intention.
///
/// # Errors
/// Returns the limit that they exceed.
pub fn check_source(source: &Source) -> Result<(), Exceeded> {
    check_patterns(&source_patterns(source).collect::<Vec<_>>(), 0)
}

/// Checks an entry to which `source` was added. An intention without regular expressions can be
/// added to an entry that already has too many.
///
/// # Errors
/// Returns the limit that the entry exceeds.
pub fn check_added_source(entry: &ConfigEntry, source: &Source) -> Result<(), Exceeded> {
    if source_patterns(source).next().is_some() { check(entry) } else { check_repeated(entry) }
}

fn check_repeated(entry: &ConfigEntry) -> Result<(), Exceeded> {
    let (what, bytes, copies) = match entry {
        ConfigEntry::ServiceIntentions(intentions) => {
            let ServiceIntentions { meta, jwt, sources, .. } = &**intentions;
            ("Meta and JWT for each source", meta.heap_bytes() + jwt.heap_bytes(), sources.len())
        }
        ConfigEntry::ServiceDefaults(service) => {
            let Some(upstreams) = &service.upstream_config else { return Ok(()) };
            let bytes = upstreams.defaults.heap_bytes() + service.mesh_gateway.heap_bytes();
            ("UpstreamConfig.Defaults for each override", bytes, upstreams.overrides.len())
        }
        _ => return Ok(()),
    };
    if bytes.saturating_mul(copies) > MAX_REPEATED_BYTES { Err(Exceeded::Repeated(what)) } else { Ok(()) }
}

/// Checks the number and the compiled size of `patterns`. Each of the `filter_pattern_count`
/// regular expressions in subset filters is charged the maximum compiled size.
fn check_patterns(patterns: &[&String], filter_pattern_count: usize) -> Result<(), Exceeded> {
    if patterns.len() + filter_pattern_count > MAX_PATTERNS {
        return Err(Exceeded::Patterns);
    }
    let start = Instant::now();
    let mut left = MAX_COMPILED_BYTES.checked_sub(filter_pattern_count * MAX_COMPILED).ok_or(Exceeded::CompiledSize)?;
    for pattern in patterns {
        if start.elapsed() > COMPILE_TIMEOUT {
            return Err(Exceeded::CompileTime);
        }
        left = left.checked_sub(compiled_size(pattern)).ok_or(Exceeded::CompiledSize)?;
    }
    Ok(())
}

fn filters(entry: &ConfigEntry) -> impl Iterator<Item = &str> {
    let subsets = crate::entries::ServiceResolver::of(entry).into_iter().flat_map(|resolver| resolver.subsets.values());
    subsets.map(|subset| subset.filter.as_str())
}

fn source_patterns(source: &Source) -> impl Iterator<Item = &String> {
    let matches = source.permissions.iter().filter_map(|permission| permission.http.as_ref());
    let all = matches.flat_map(|http| http.header.iter().map(|header| &header.regex).chain([&http.path_regex]));
    all.filter(|pattern| !pattern.is_empty())
}

fn patterns(entry: &ConfigEntry) -> Vec<&String> {
    let mut regexes = Vec::new();
    match entry {
        ConfigEntry::ServiceRouter(router) => {
            for http in router.routes.iter().filter_map(|route| route.matching.as_ref()?.http.as_ref()) {
                regexes.push(&http.path_regex);
                regexes.extend(http.header.iter().map(|header| &header.regex));
                regexes.extend(http.query_param.iter().map(|param| &param.regex));
            }
        }
        ConfigEntry::ServiceIntentions(intentions) => {
            regexes.extend(intentions.sources.iter().flat_map(source_patterns))
        }
        ConfigEntry::HttpRoute(route) => {
            for request in route.rules.iter().flat_map(|rule| &rule.matches) {
                regexes.extend((request.path.kind == "regex").then_some(&request.path.value));
                let fields = request.headers.iter().chain(&request.query);
                regexes.extend(fields.filter(|field| field.kind == "regex").map(|field| &field.value));
            }
        }
        _ => {}
    }
    regexes.retain(|pattern| !pattern.is_empty());
    regexes
}
