//! HCL 1 parser. Turns tokens into items, each with keys and a literal, list or object.

use super::scanner::{Scanner, Token, TokenKind};
use super::{MAX_DEPTH, Position, SyntaxError};
use std::collections::HashSet;

/// One `key = value` or block; more than one key is a labelled block.
pub struct Item<'a> {
    pub keys: Vec<Token<'a>>,
    pub value: Node<'a>,
}

/// A value with its source position.
pub enum Node<'a> {
    Literal(Token<'a>),
    List(Position, Vec<Node<'a>>),
    Object(Position, Vec<Item<'a>>),
}

impl Node<'_> {
    pub fn position(&self) -> Position {
        match self {
            Node::Literal(token) => token.position,
            Node::List(position, _) | Node::Object(position, _) => *position,
        }
    }
}

/// How to handle an attribute that is set twice in one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicateKeys {
    /// Keep both items.
    Allowed,
    /// Return an error.
    Rejected,
}

/// Parses a whole document.
pub fn parse(source: &str, duplicate_keys: DuplicateKeys) -> Result<Vec<Item<'_>>, SyntaxError> {
    let scanner = Scanner::new(source);
    let start = Token { kind: TokenKind::Eof, position: Position::default(), text: "" };
    Parser { scanner, current: start, pending: false, depth: 0, duplicate_keys }.items(false)
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    current: Token<'a>,
    /// Whether the current token was pushed back and must be read again.
    pending: bool,
    depth: usize,
    duplicate_keys: DuplicateKeys,
}

/// What follows the keys of an item.
enum AfterKeys {
    Value,
    /// End of input, which is valid only if there were no keys.
    End,
}

impl<'a> Parser<'a> {
    fn scan(&mut self) -> Result<Token<'a>, SyntaxError> {
        if !std::mem::take(&mut self.pending) {
            self.current = self.scanner.next()?;
        }
        Ok(self.current)
    }

    fn unscan(&mut self) {
        self.pending = true;
    }

    /// Parses items up to the end of input, or up to `}` inside an object.
    fn items(&mut self, inside: bool) -> Result<Vec<Item<'a>>, SyntaxError> {
        let mut items = Vec::new();
        let mut assigned = HashSet::new();
        loop {
            if inside {
                let token = self.scan()?;
                self.unscan();
                if token.kind == TokenKind::RightBrace {
                    break;
                }
            }
            let Some((item, is_argument)) = self.item()? else { break };
            if is_argument && self.duplicate_keys == DuplicateKeys::Rejected {
                let key = &item.keys[0];
                if !assigned.insert(key.text) {
                    return Err(already_set(key.text, key.position));
                }
            }
            items.push(item);
            if self.scan()?.kind != TokenKind::Comma {
                self.unscan();
            }
        }
        Ok(items)
    }

    /// Parses one item and reports whether it is an assignment. Returns `None` at the end of input,
    /// even after `key =`, because Consul drops such a key.
    fn item(&mut self) -> Result<Option<(Item<'a>, bool)>, SyntaxError> {
        let mut keys = Vec::new();
        if let AfterKeys::End = self.keys(&mut keys)? {
            if keys.is_empty() {
                return Ok(None);
            }
            return Err(self.no_value(&keys));
        }
        let is_argument = self.current.kind == TokenKind::Assign;
        let value = match self.current.kind {
            TokenKind::Assign => match self.value()? {
                Some(value) => value,
                None => return Ok(None),
            },
            TokenKind::LeftBrace => self.object()?,
            _ => return Err(self.no_value(&keys)),
        };
        self.scan()?;
        self.unscan();
        Ok(Some((Item { keys, value }, is_argument)))
    }

    fn no_value(&self, keys: &[Token<'a>]) -> SyntaxError {
        let names: Vec<&str> = keys.iter().map(|key| key.text).collect();
        let names = names.join(" ");
        SyntaxError::at(
            self.current.position,
            format!("key '{names}' expected start of object ('{{') or assignment ('=')"),
        )
    }

    fn keys(&mut self, keys: &mut Vec<Token<'a>>) -> Result<AfterKeys, SyntaxError> {
        loop {
            let token = self.scan()?;
            let fail = |message: String| Err(SyntaxError::at(token.position, message));
            match token.kind {
                TokenKind::Eof => return Ok(AfterKeys::End),
                TokenKind::Assign if keys.len() > 1 => {
                    return fail("nested object expected: LBRACE got: ASSIGN".to_string());
                }
                TokenKind::Assign if keys.is_empty() => return fail("no object keys found!".to_string()),
                TokenKind::LeftBrace if keys.is_empty() => {
                    return fail("expected: IDENT | STRING got: LBRACE".to_string());
                }
                TokenKind::Assign | TokenKind::LeftBrace => return Ok(AfterKeys::Value),
                TokenKind::RightBrace if !keys.is_empty() => return Ok(AfterKeys::Value),
                TokenKind::Ident | TokenKind::Text if keys.len() < MAX_DEPTH => keys.push(token),
                TokenKind::Ident | TokenKind::Text => return fail("too many keys".to_string()),
                kind => return fail(format!("expected: IDENT | STRING | ASSIGN | LBRACE got: {}", kind.name())),
            }
        }
    }

    /// Parses the value after `=`. Returns `None` at the end of input.
    fn value(&mut self) -> Result<Option<Node<'a>>, SyntaxError> {
        let token = self.scan()?;
        Ok(Some(match token.kind {
            TokenKind::Number | TokenKind::Float | TokenKind::Bool | TokenKind::Text | TokenKind::Heredoc => {
                Node::Literal(token)
            }
            TokenKind::LeftBrace => self.object()?,
            TokenKind::LeftBracket => self.list()?,
            TokenKind::Eof => return Ok(None),
            kind => {
                let message = format!("Unknown token: {} {} {}", token.position, kind.name(), token.text);
                return Err(SyntaxError::at(token.position, message));
            }
        }))
    }

    fn enter_nested(&mut self) -> Result<(), SyntaxError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(SyntaxError::at(self.current.position, "nested too deeply"));
        }
        Ok(())
    }

    fn object(&mut self) -> Result<Node<'a>, SyntaxError> {
        self.enter_nested()?;
        let position = self.current.position;
        let items = self.items(true)?;
        let end = self.scan()?;
        if end.kind != TokenKind::RightBrace {
            let message = format!("object expected closing RBRACE got: {}", end.kind.name());
            return Err(SyntaxError::at(end.position, message));
        }
        self.depth -= 1;
        Ok(Node::Object(position, items))
    }

    fn list(&mut self) -> Result<Node<'a>, SyntaxError> {
        self.enter_nested()?;
        let position = self.current.position;
        let mut nodes = Vec::new();
        let mut need_comma = false;
        loop {
            let token = self.scan()?;
            if need_comma && !matches!(token.kind, TokenKind::Comma | TokenKind::RightBracket) {
                let message = format!("error parsing list, expected comma or list end, got: {}", token.kind.name());
                return Err(SyntaxError::at(token.position, message));
            }
            let list_error = |what: &str, error: SyntaxError| {
                SyntaxError::at(token.position, format!("error while trying to parse {what} within list: {error}"))
            };
            match token.kind {
                TokenKind::Bool | TokenKind::Number | TokenKind::Float | TokenKind::Text | TokenKind::Heredoc => {
                    nodes.push(Node::Literal(token));
                    need_comma = true;
                }
                TokenKind::Comma => {
                    self.scan()?;
                    self.unscan();
                    need_comma = false;
                }
                TokenKind::LeftBrace => {
                    nodes.push(self.object().map_err(|error| list_error("object", error))?);
                    need_comma = true;
                }
                TokenKind::LeftBracket => nodes.push(self.list().map_err(|error| list_error("list", error))?),
                TokenKind::RightBracket => break,
                kind => {
                    let message = format!("unexpected token while parsing list: {}", kind.name());
                    return Err(SyntaxError::at(token.position, message));
                }
            }
        }
        self.depth -= 1;
        Ok(Node::List(position, nodes))
    }
}

/// Returns the error for an attribute that is set twice.
pub fn already_set(key: &str, position: Position) -> SyntaxError {
    let key = tribune_codec::go_quote(key);
    SyntaxError::plain(format!(
        "The argument {key} at {position} was already set. Each argument can only be defined once"
    ))
}
