//! Query filters, which select the nodes that respond (`spec/gossip.md` 4.1).

use super::member::Tags;
use super::message;
use bytes::Bytes;
use regex::RegexBuilder;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_codec::msgpack;

/// Filter by node names.
const NODES: u8 = 0;
/// Filter by a tag.
const TAG: u8 = 1;

/// Memory limit in bytes for compiling an untrusted regular expression.
const REGEX_SIZE: usize = 1 << 20;

/// Why a query's filter cannot be evaluated.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// The filter has no type byte.
    #[error("query has an empty filter")]
    Empty,
    /// This type byte is unknown.
    #[error("query has unrecognized filter type: {0}")]
    UnknownType(u8),
    /// A node filter is malformed.
    #[error("failed to decode filterNodeType: {0}")]
    Nodes(#[source] msgpack::Error),
    /// A tag filter is malformed.
    #[error("failed to decode filterTagType: {0}")]
    Tag(#[source] msgpack::Error),
    /// The pattern of a tag filter is invalid or too large.
    #[error("failed to compile filter regex ({pattern}): {source}")]
    Regex {
        pattern: String,
        /// The cause.
        source: regex::Error,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TagFilter {
    tag: String,
    expr: String,
}

/// Encodes the filters. Returns `None` if there are none.
pub fn encode(nodes: &[String], tags: &BTreeMap<String, String>) -> Option<Vec<Bytes>> {
    let mut filters = Vec::new();
    if !nodes.is_empty() {
        filters.push(with_kind(NODES, nodes));
    }
    for (tag, expr) in tags {
        filters.push(with_kind(TAG, &TagFilter { tag: tag.clone(), expr: expr.clone() }));
    }
    (!filters.is_empty()).then_some(filters)
}

fn with_kind<T: Serialize + ?Sized>(kind: u8, filter: &T) -> Bytes {
    let mut out = vec![kind];
    msgpack::append(&mut out, filter).expect("filters are plain structs");
    out.into()
}

/// Returns whether a node's name and tags match all filters, or an error if a filter is malformed.
pub fn matches(filters: &[Bytes], name: &str, tags: &Tags) -> Result<bool, FilterError> {
    for filter in filters {
        if !matches_one(filter, name, tags)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn matches_one(filter: &[u8], name: &str, tags: &Tags) -> Result<bool, FilterError> {
    let (kind, body) = filter.split_first().ok_or(FilterError::Empty)?;
    match *kind {
        NODES => {
            let names: Vec<String> = message::decode(body).map_err(FilterError::Nodes)?;
            Ok(names.iter().any(|listed| listed == name))
        }
        TAG => {
            let tag_filter: TagFilter = message::decode(body).map_err(FilterError::Tag)?;
            let regex = RegexBuilder::new(&tag_filter.expr)
                .size_limit(REGEX_SIZE)
                .build()
                .map_err(|source| FilterError::Regex { pattern: tag_filter.expr.clone(), source })?;
            Ok(regex.is_match(tags.get(&tag_filter.tag).map_or("", String::as_str)))
        }
        other => Err(FilterError::UnknownType(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_filters_must_match() {
        let local_tags = Tags::from([("role".into(), "consul".into())]);
        let tags = |tag: &str, expr: &str| BTreeMap::from([(tag.to_owned(), expr.to_owned())]);
        for (nodes, tags, expected) in [
            (vec![], BTreeMap::new(), Ok(true)),
            (vec!["srv1", "srv2"], BTreeMap::new(), Ok(true)),
            (vec!["srv2"], BTreeMap::new(), Ok(false)),
            (vec![], tags("role", "^consul$"), Ok(true)),
            (vec![], tags("role", "sul"), Ok(true)),
            (vec![], tags("role", "^node$"), Ok(false)),
            (vec![], tags("missing", "^$"), Ok(true)),
            (vec!["srv2"], tags("role", "consul"), Ok(false)),
            (vec![], tags("role", "("), Err(())),
        ] {
            let nodes: Vec<String> = nodes.into_iter().map(str::to_owned).collect();
            let filters = encode(&nodes, &tags).unwrap_or_default();
            assert_eq!(matches(&filters, "srv1", &local_tags).map_err(|_| ()), expected, "{nodes:?} {tags:?}");
        }
    }

    #[test]
    fn filter_encoding_matches_consul() {
        let tags = BTreeMap::from([("role".to_owned(), "^consul$".to_owned())]);
        let filters = encode(&["srv1".to_owned()], &tags).unwrap();
        assert_eq!(filters[0][..], *b"\x00\x91\xa4srv1");
        assert_eq!(filters[1][..], *b"\x01\x82\xa4Expr\xa8^consul$\xa3Tag\xa4role");
        assert_eq!(encode(&[], &BTreeMap::new()), None);
    }

    #[test]
    fn malformed_filters_are_errors() {
        for filter in [&b""[..], b"\x02\xa4srv1", b"\x00\xff", b"\x01\x91"] {
            assert!(matches(&[Bytes::copy_from_slice(filter)], "srv1", &Tags::new()).is_err(), "{filter:?}");
        }
    }
}
