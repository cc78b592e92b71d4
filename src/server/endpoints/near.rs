//! Sorting by distance from a node (`spec/semantics.md` 16.2).

use crate::{ReadContext, Server};
use std::collections::HashMap;
use tribune_state::Snapshot;
use tribune_types::QuerySource;

/// Returns true if the request sorts by distance. Such results are not shared, because coordinates
/// change constantly without triggering watches.
pub(crate) fn sorts_by_distance(source: &QuerySource) -> bool {
    !source.node.is_empty()
}

/// Sorts rows by the round-trip time from the source node, nearest first. Rows of nodes without a
/// coordinate go last and keep their order. Does nothing without a source node, for a source in
/// another datacenter, or when the source has no coordinate.
pub(crate) fn sort_by_distance<T>(
    cx: &ReadContext<'_>,
    source: &QuerySource,
    rows: &mut [T],
    node: impl Fn(&T) -> &str,
) {
    sort_nodes(cx.server, cx.state, source, rows, node);
}

/// Like [`sort_by_distance`], for callers without a [`ReadContext`].
pub(crate) fn sort_nodes<T>(
    server: &Server,
    state: &Snapshot,
    source: &QuerySource,
    rows: &mut [T],
    node: impl Fn(&T) -> &str,
) {
    let local_datacenter = &server.config().datacenter;
    if source.node.is_empty() || !(source.datacenter.is_empty() || source.datacenter == *local_datacenter) {
        return;
    }
    let Some(origin) = state.coordinate_of(&source.node) else { return };
    let mut distances: HashMap<&str, f64> = HashMap::new();
    for row in rows.iter() {
        let name = node(row);
        distances.entry(name).or_insert_with(|| {
            state.coordinate_of(name).map_or(f64::INFINITY, |coordinate| origin.distance_to(&coordinate))
        });
    }
    let mut keyed: Vec<(f64, usize)> = rows.iter().enumerate().map(|(at, row)| (distances[node(row)], at)).collect();
    drop(distances);
    keyed.sort_by(|a, b| a.0.total_cmp(&b.0));
    permute(rows, &keyed);
}

/// Moves row `order[i].1` to position `i`.
fn permute<T>(rows: &mut [T], order: &[(f64, usize)]) {
    let mut target: Vec<usize> = vec![0; rows.len()];
    for (to, (_, from)) in order.iter().enumerate() {
        target[*from] = to;
    }
    for at in 0..target.len() {
        while target[at] != at {
            let to = target[at];
            rows.swap(at, to);
            target.swap(at, to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::permute;

    #[test]
    fn permute_applies_the_sorted_order() {
        let mut rows = vec!["a", "b", "c", "d"];
        permute(&mut rows, &[(0.0, 2), (0.1, 0), (0.2, 3), (f64::INFINITY, 1)]);
        assert_eq!(rows, ["c", "a", "d", "b"]);
    }
}
