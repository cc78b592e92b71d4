//! HCL 1: scanner, parser and conversion to [`hcl::Value`].
//!
//! HCL 1 is not a subset of HCL 2: attributes may share a line, keys may be quoted, repeated keys
//! merge, a block is a list of one object, and numbers may be octal. Error messages and positions
//! match Consul's.

pub mod json;
mod parser;
mod scanner;
pub mod tree;
mod value;

use parser::DuplicateKeys;
use std::fmt;

/// Maximum nesting depth of lists and objects.
pub const MAX_DEPTH: usize = tribune_types::bounds::DOCUMENT_DEPTH;

/// A position in the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Line number, starting at 1.
    pub line: usize,
    /// Column in characters, starting at 1.
    pub column: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// A syntax error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The position of the error, if known.
    pub position: Option<Position>,
    /// Description of the error.
    pub message: String,
}

impl SyntaxError {
    fn at(position: Position, message: impl Into<String>) -> Self {
        SyntaxError { position: Some(position), message: message.into() }
    }

    fn plain(message: impl Into<String>) -> Self {
        SyntaxError { position: None, message: message.into() }
    }
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "At {position}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for SyntaxError {}

/// Parses HCL 1, or JSON when the text starts with `{`, into an ordered map.
///
/// A block or object under a key is a list with one map; repeated keys append to that list.
pub fn parse(source: &[u8]) -> Result<hcl::Map<String, hcl::Value>, SyntaxError> {
    let text = as_text(source)?;
    if is_json(text) {
        return json::parse_object(text).map(value::from_json).map_err(SyntaxError::plain);
    }
    let text = text.replace("\r\n", "\n");
    let items = parser::parse(&text, DuplicateKeys::Allowed)?;
    value::object("root", items)
}

/// Parses a document that describes a single item, identified by the attribute `head`. Unlike
/// [`parse`], it preserves JSON `null`, because tools also emit it for empty lists and objects.
///
/// # Errors
/// Returns an error if the syntax is invalid or `head` appears twice.
pub fn parse_one(source: &[u8], head: &str) -> Result<hcl::Map<String, hcl::Value>, SyntaxError> {
    let text = as_text(source)?;
    if is_json(text) {
        return json::parse_object(text).map_err(SyntaxError::plain);
    }
    let text = text.replace("\r\n", "\n");
    let items = parser::parse(&text, DuplicateKeys::Allowed)?;
    let is_head = |item: &&parser::Item<'_>| item.keys[0].text.trim_matches('"').eq_ignore_ascii_case(head);
    if let Some(second) = items.iter().filter(is_head).nth(1) {
        let message = format!("a second {head} begins here; put each in a separate file");
        return Err(SyntaxError::at(second.keys[0].position, message));
    }
    value::object("root", items)
}

fn as_text(source: &[u8]) -> Result<&str, SyntaxError> {
    std::str::from_utf8(source).map_err(|error| {
        let valid = std::str::from_utf8(&source[..error.valid_up_to()]).expect("valid_up_to ends a valid prefix");
        let line = valid.matches('\n').count() + 1;
        let column = valid.rsplit('\n').next().map_or(0, |last| last.chars().count()) + 1;
        SyntaxError::at(Position { line, column }, "illegal UTF-8 encoding")
    })
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

#[cfg(test)]
mod tests;
