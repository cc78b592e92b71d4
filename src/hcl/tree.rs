//! HCL syntax tree, for decoders that report positions or distinguish blocks from assignments.

use super::parser::{self, DuplicateKeys, Item, Node};
use super::scanner::TokenKind;
use super::{Position, SyntaxError, as_text, is_json, value};
use crate::json;
use std::fmt;
use tribune_types::secret::hidden;

/// A value with its source position. Values from JSON have no position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    /// Position where the value starts.
    pub position: SourcePosition,
    /// The value's type and contents.
    pub kind: TreeKind,
}

/// The type and contents of a value. A string may be a secret, so `Debug` shows only its length.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub enum TreeKind {
    /// A string, or a number as written. JSON `null` becomes an empty string.
    #[debug("Text({}, {} bytes)", hidden(_0), _0.len())]
    Text(String),
    /// `true` or `false`.
    Bool,
    /// A list.
    List(Vec<Tree>),
    /// An object.
    Object(Vec<Entry>),
}

/// One assignment or block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key followed by any block labels. Never empty.
    pub keys: Vec<String>,
    /// Position where the entry starts.
    pub position: SourcePosition,
    /// The assigned value or block body.
    pub value: Tree,
}

/// An optional position, displayed as `-` if absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourcePosition(pub Option<Position>);

impl fmt::Display for SourcePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(position) => position.fmt(f),
            None => f.write_str("-"),
        }
    }
}

/// Parses HCL 1, or JSON when the text starts with `{`. An argument that is set twice in one object
/// is an error.
///
/// # Errors
/// Returns the first syntax error.
pub fn parse(source: &[u8]) -> Result<Vec<Entry>, SyntaxError> {
    let text = as_text(source)?;
    if is_json(text) {
        return Ok(match from_json(json::parse_unique(text)?).kind {
            TreeKind::Object(entries) => entries,
            _ => unreachable!("the input begins with a brace"),
        });
    }
    let text = text.replace("\r\n", "\n");
    parser::parse(&text, DuplicateKeys::Rejected)?.into_iter().map(entry).collect()
}

fn entry(item: Item<'_>) -> Result<Entry, SyntaxError> {
    let keys: Result<Vec<String>, SyntaxError> = item.keys.iter().map(value::key_text).collect();
    Ok(Entry { keys: keys?, position: SourcePosition(Some(item.keys[0].position)), value: node(item.value)? })
}

fn node(node: Node<'_>) -> Result<Tree, SyntaxError> {
    let position = SourcePosition(Some(node.position()));
    let kind = match node {
        Node::Literal(token) => match token.kind {
            TokenKind::Bool => TreeKind::Bool,
            TokenKind::Number | TokenKind::Float => TreeKind::Text(token.text.to_owned()),
            _ => TreeKind::Text(value::text(&token)?),
        },
        Node::List(_, nodes) => TreeKind::List(nodes.into_iter().map(self::node).collect::<Result<_, _>>()?),
        Node::Object(_, items) => TreeKind::Object(items.into_iter().map(entry).collect::<Result<_, _>>()?),
    };
    Ok(Tree { position, kind })
}

fn from_json(value: hcl::Value) -> Tree {
    let no_position = SourcePosition(None);
    let kind = match value {
        hcl::Value::Null => TreeKind::Text(String::new()),
        hcl::Value::Bool(_) => TreeKind::Bool,
        hcl::Value::Number(number) => TreeKind::Text(number.to_string()),
        hcl::Value::String(text) => TreeKind::Text(text),
        hcl::Value::Array(values) => TreeKind::List(values.into_iter().map(from_json).collect()),
        hcl::Value::Object(map) => TreeKind::Object(
            map.into_iter()
                .map(|(key, value)| Entry { keys: vec![key], position: no_position, value: from_json(value) })
                .collect(),
        ),
    };
    Tree { position: no_position, kind }
}
