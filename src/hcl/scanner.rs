//! HCL 1 lexer.

use super::{Position, SyntaxError};

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    Eof,
    Ident,
    Number,
    Float,
    Bool,
    Text,
    Heredoc,
    LeftBracket,
    LeftBrace,
    Comma,
    Period,
    RightBracket,
    RightBrace,
    Assign,
    Add,
    Sub,
}

impl TokenKind {
    /// Returns the name used in Consul's error messages.
    pub fn name(self) -> &'static str {
        match self {
            TokenKind::Eof => "EOF",
            TokenKind::Ident => "IDENT",
            TokenKind::Number => "NUMBER",
            TokenKind::Float => "FLOAT",
            TokenKind::Bool => "BOOL",
            TokenKind::Text => "STRING",
            TokenKind::Heredoc => "HEREDOC",
            TokenKind::LeftBracket => "LBRACK",
            TokenKind::LeftBrace => "LBRACE",
            TokenKind::Comma => "COMMA",
            TokenKind::Period => "PERIOD",
            TokenKind::RightBracket => "RBRACK",
            TokenKind::RightBrace => "RBRACE",
            TokenKind::Assign => "ASSIGN",
            TokenKind::Add => "ADD",
            TokenKind::Sub => "SUB",
        }
    }
}

/// A token and its source text. The text may be a secret, so tokens and parser nodes do not
/// implement `Debug`. [`Tree`](super::tree::Tree) has one that redacts values.
#[derive(Clone, Copy)]
pub struct Token<'a> {
    pub kind: TokenKind,
    pub position: Position,
    pub text: &'a str,
}

/// Reads tokens one by one; comments are skipped.
pub struct Scanner<'a> {
    source: &'a str,
    offset: usize,
    line: usize,
    column: usize,
}

impl<'a> Scanner<'a> {
    pub fn new(source: &'a str) -> Self {
        Scanner { source, offset: 0, line: 1, column: 0 }
    }

    fn peek(&self) -> Option<char> {
        self.source[self.offset..].chars().next()
    }

    /// Returns the position of the next character, or of the end of input.
    fn next_position(&self) -> Position {
        Position { line: self.line, column: self.column + 1 }
    }

    fn bump(&mut self) -> Option<char> {
        let Some(c) = self.peek() else {
            // Each read past the end advances the column, which matches Consul's EOF error
            // positions.
            self.column += 1;
            return None;
        };
        self.offset += c.len_utf8();
        if c == '\n' {
            self.line += 1;
            self.column = 0;
        } else {
            self.column += 1;
        }
        Some(c)
    }

    fn take_while(&mut self, accept: impl Fn(char) -> bool) {
        while self.peek().is_some_and(&accept) {
            self.bump();
        }
    }

    /// Returns the next token, skipping comments.
    pub fn next(&mut self) -> Result<Token<'a>, SyntaxError> {
        loop {
            self.take_while(|c| matches!(c, ' ' | '\t' | '\n' | '\r'));
            let position = self.next_position();
            let start = self.offset;
            let kind = match self.bump() {
                None => TokenKind::Eof,
                Some('\0') => return Err(SyntaxError::at(position, "unexpected null character (0x00)")),
                Some('\u{e123}') => {
                    return Err(SyntaxError::at(position, "unicode code point U+E123 reserved for internal use"));
                }
                Some('#') => {
                    self.take_while(|c| c != '\n');
                    continue;
                }
                Some('/') => {
                    self.comment(position)?;
                    continue;
                }
                Some(c) => self.token(c, position)?,
            };
            let text = &self.source[start..self.offset];
            let kind =
                if kind == TokenKind::Ident && matches!(text, "true" | "false") { TokenKind::Bool } else { kind };
            return Ok(Token { kind, position, text });
        }
    }

    fn token(&mut self, first: char, position: Position) -> Result<TokenKind, SyntaxError> {
        Ok(match first {
            c if is_letter(c) => {
                self.take_while(|c| is_letter(c) || c.is_numeric() || c == '-' || c == '.');
                self.advance_at_eof();
                TokenKind::Ident
            }
            c if c.is_ascii_digit() => self.number(c)?,
            '"' => {
                self.string_literal()?;
                TokenKind::Text
            }
            '<' => {
                self.heredoc()?;
                TokenKind::Heredoc
            }
            '.' if self.peek().is_some_and(|c| c.is_ascii_digit()) => {
                self.fraction();
                TokenKind::Float
            }
            '-' if self.peek().is_some_and(|c| c.is_ascii_digit()) => {
                let digit = self.bump().expect("a digit was seen");
                self.number(digit)?
            }
            '.' => TokenKind::Period,
            '[' => TokenKind::LeftBracket,
            ']' => TokenKind::RightBracket,
            '{' => TokenKind::LeftBrace,
            '}' => TokenKind::RightBrace,
            ',' => TokenKind::Comma,
            '=' => TokenKind::Assign,
            '+' => TokenKind::Add,
            '-' => TokenKind::Sub,
            _ => return Err(SyntaxError::at(position, "illegal char")),
        })
    }

    /// Advances the column if an identifier or number ends the input, as Consul's scanner does.
    fn advance_at_eof(&mut self) {
        if self.peek().is_none() {
            self.bump();
        }
    }

    fn comment(&mut self, position: Position) -> Result<(), SyntaxError> {
        match self.peek() {
            Some('/') => self.take_while(|c| c != '\n'),
            Some('*') => {
                self.bump();
                let mut last = '\0';
                loop {
                    match self.bump() {
                        Some('/') if last == '*' => break,
                        Some(c) => last = c,
                        None => {
                            let at = Position { line: self.line, column: self.column };
                            return Err(SyntaxError::at(at, "comment not terminated"));
                        }
                    }
                }
            }
            _ => return Err(SyntaxError::at(position, "expected '/' for comment")),
        }
        Ok(())
    }

    fn number(&mut self, first: char) -> Result<TokenKind, SyntaxError> {
        if first == '0' && self.peek().is_some_and(|c| matches!(c, 'x' | 'X')) {
            self.bump();
            if !self.peek().is_some_and(|c| c.is_ascii_hexdigit()) {
                return Err(SyntaxError::at(self.next_position(), "illegal hexadecimal number"));
            }
            self.take_while(|c| c.is_ascii_hexdigit());
            self.advance_at_eof();
            return Ok(TokenKind::Number);
        }
        self.take_while(|c| c.is_ascii_digit());
        if first != '0' {
            self.advance_at_eof();
        }
        let kind = if self.peek().is_some_and(|c| matches!(c, '.' | 'e' | 'E')) {
            if self.peek() == Some('.') {
                self.bump();
            }
            self.fraction();
            TokenKind::Float
        } else {
            TokenKind::Number
        };
        self.advance_at_eof();
        Ok(kind)
    }

    /// Scans the digits and exponent after a decimal point.
    fn fraction(&mut self) {
        self.take_while(|c| c.is_ascii_digit());
        if self.peek().is_some_and(|c| matches!(c, 'e' | 'E')) {
            self.bump();
            if self.peek().is_some_and(|c| matches!(c, '+' | '-')) {
                self.bump();
            }
            self.take_while(|c| c.is_ascii_digit());
        }
    }

    fn string_literal(&mut self) -> Result<(), SyntaxError> {
        let mut braces = 0usize;
        loop {
            let before = self.next_position();
            match self.bump() {
                None => return Err(SyntaxError::at(before, "literal not terminated")),
                Some('\0') => return Err(SyntaxError::at(before, "unexpected null character (0x00)")),
                Some('\n') if braces == 0 => {
                    return Err(SyntaxError::at(before, "literal not terminated"));
                }
                Some('"') if braces == 0 => return Ok(()),
                Some('$') if braces == 0 && self.peek() == Some('{') => {
                    self.bump();
                    braces = 1;
                }
                Some('{') if braces > 0 => braces += 1,
                Some('}') if braces > 0 => braces -= 1,
                Some('\\') => self.escape()?,
                Some(_) => {}
            }
        }
    }

    fn escape(&mut self) -> Result<(), SyntaxError> {
        let illegal = |at| SyntaxError::at(at, "illegal char escape");
        let at = self.next_position();
        let (base, more) = match self.bump() {
            Some('a' | 'b' | 'f' | 'n' | 'r' | 't' | 'v' | '\\' | '"') => return Ok(()),
            Some('0'..='7') => (8, 2),
            Some('x') => (16, 2),
            Some('u') => (16, 4),
            Some('U') => (16, 8),
            _ => return Err(illegal(at)),
        };
        for _ in 0..more {
            let at = self.next_position();
            match self.peek() {
                Some(c) if c.is_digit(base) => self.bump(),
                _ => return Err(illegal(at)),
            };
        }
        Ok(())
    }

    fn heredoc(&mut self) -> Result<(), SyntaxError> {
        let at = self.next_position();
        if self.bump() != Some('<') {
            return Err(SyntaxError::at(at, "heredoc expected second '<', didn't see it"));
        }
        let start = self.offset;
        if self.peek() == Some('-') {
            self.bump();
        }
        self.take_while(|c| is_letter(c) || c.is_numeric());
        let anchor = self.source[start..self.offset].trim_start_matches('-');
        let at = self.next_position();
        match self.bump() {
            None => return Err(SyntaxError::at(at, "heredoc not terminated")),
            Some('\n') => {}
            Some(_) => return Err(SyntaxError::at(at, "invalid characters in heredoc anchor")),
        }
        if anchor.is_empty() {
            return Err(SyntaxError::at(at, "zero-length heredoc anchor"));
        }
        let mut line_start = self.offset;
        loop {
            let at = self.next_position();
            match self.bump() {
                Some('\n') => {
                    let line = &self.source[line_start..self.offset - 1];
                    if line.trim_start().trim_end_matches('\r') == anchor {
                        return Ok(());
                    }
                    line_start = self.offset;
                }
                Some(_) => {}
                None => return Err(SyntaxError::at(at, "heredoc not terminated")),
            }
        }
    }
}

fn is_letter(c: char) -> bool {
    c == '_' || c.is_alphabetic()
}
