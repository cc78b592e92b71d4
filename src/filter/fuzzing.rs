//! Fuzz entry point for filter expressions on every row type, used by `tribune_fuzzing`.

use super::{Filter, Filterable, check_syntax, go_regex};
use tribune_types::node::NodeInfo;
use tribune_types::{CheckServiceNode, HealthCheck, Node, NodeService, ServiceNode};

/// Parses an expression for the named row type and evaluates it. The row type `regexp` compiles
/// only a regular expression.
pub fn expression(row: &str, text: &[u8]) {
    let Ok(text) = std::str::from_utf8(text) else { return };
    let _ = check_syntax(text);
    match row {
        "node" => evaluate_on::<Node>(text),
        "check" => evaluate_on::<HealthCheck>(text),
        "service" => evaluate_on::<NodeService>(text),
        "service-node" => evaluate_on::<ServiceNode>(text),
        "health" => evaluate_on::<CheckServiceNode>(text),
        "info" => evaluate_on::<NodeInfo>(text),
        "regexp" => {
            let _ = go_regex::compile(text).map(|regexp| regexp.is_match("a name of_some-length.7"));
        }
        _ => {}
    }
}

fn evaluate_on<T: Filterable + Default>(text: &str) {
    if let Ok(filter) = Filter::<T>::parse(text) {
        filter.matches(&T::default());
    }
}
