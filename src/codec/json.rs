//! A JSON scanner with the syntax errors of Go's `encoding/json` (`spec/http-api.md` 1.5).
//!
//! It reads HTTP request bodies and configuration files. `serde_json` does not fit, because its
//! error messages differ from Consul's and it rejects invalid UTF-8 and lone surrogates, which Go
//! replaces with U+FFFD.

use std::borrow::Cow;
use std::collections::HashSet;

/// The message of [`ErrorKind::TooDeep`].
pub const TOO_DEEP: &str = "exceeded max depth";

/// The message of [`ErrorKind::TooManyValues`].
pub const TOO_MANY: &str = "exceeded max number of values";

/// A parsed JSON value. Numbers retain their source text.
#[derive(Clone, Debug, PartialEq)]
pub enum Json<'a> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number.
    Number(&'a str),
    /// An unescaped string.
    Text(Cow<'a, str>),
    /// An array.
    List(Vec<Json<'a>>),
    /// An object in the order of the input.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

impl Json<'_> {
    /// Returns Go's name for this kind of value in type errors.
    pub fn go_kind(&self) -> &'static str {
        match self {
            Json::Null => "null",
            Json::Bool(_) => "bool",
            Json::Number(_) => "number",
            Json::Text(_) => "string",
            Json::List(_) => "array",
            Json::Object(_) => "object",
        }
    }
}

/// Limits on the input.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum nesting depth of arrays and objects.
    pub depth: usize,
    /// Maximum number of values, including arrays and objects.
    pub values: usize,
    /// Whether an object may contain a key only once.
    pub unique_keys: bool,
}

/// A syntax error or an exceeded limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}")]
pub struct Error {
    /// Byte offset in the input.
    pub offset: usize,
    /// What is wrong.
    pub kind: ErrorKind,
}

/// The cause of an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ErrorKind {
    /// The input of [`scan_first`] contains no value.
    #[error("EOF")]
    Empty,
    /// The input of [`scan_first`] ends inside a value.
    #[error("unexpected EOF")]
    TruncatedStream,
    /// The input of [`scan_document`] ends before its value does.
    #[error("unexpected end of JSON input")]
    TruncatedDocument,
    /// A byte is not allowed at its position.
    #[error("invalid character {} {context}", quote(*.byte))]
    InvalidCharacter {
        /// The offending byte.
        byte: u8,
        /// What the scanner was reading, in Go's words.
        context: String,
    },
    /// A number in the input of [`scan_document`] does not fit into an `f64`.
    #[error("json: cannot unmarshal number {0} into Go value of type float64")]
    NumberOutOfRange(String),
    /// The input exceeds [`Limits::depth`].
    #[error("{}", TOO_DEEP)]
    TooDeep,
    /// The input exceeds [`Limits::values`].
    #[error("{}", TOO_MANY)]
    TooManyValues,
    /// An object repeats this key although [`Limits::unique_keys`] is set.
    #[error("duplicate key {0:?}")]
    DuplicateKey(String),
}

/// Parses the first value and ignores the bytes after it, like Go's `json.Decoder`.
///
/// # Errors
/// Returns an error if the syntax is invalid or a limit is exceeded.
pub fn scan_first(bytes: &[u8], limits: Limits) -> Result<Json<'_>, Error> {
    let mut scanner = Scanner::new(bytes, limits, Mode::Stream);
    if scanner.peek().is_err() {
        return Err(scanner.error(ErrorKind::Empty));
    }
    scanner.value()
}

/// Parses one value that spans the whole input, like Go's `json.Unmarshal` into an `interface{}`.
///
/// # Errors
/// Returns an error if the syntax is invalid, a limit is exceeded, or a number overflows an `f64`.
pub fn scan_document(bytes: &[u8], limits: Limits) -> Result<Json<'_>, Error> {
    let mut scanner = Scanner::new(bytes, limits, Mode::Document);
    let value = scanner.value()?;
    if scanner.peek().is_ok() {
        return scanner.invalid("after top-level value");
    }
    Ok(value)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Stream,
    Document,
}

struct Scanner<'a> {
    bytes: &'a [u8],
    limits: Limits,
    mode: Mode,
    pos: usize,
    depth: usize,
    values: usize,
}

impl<'a> Scanner<'a> {
    fn new(bytes: &'a [u8], limits: Limits, mode: Mode) -> Scanner<'a> {
        Scanner { bytes, limits, mode, pos: 0, depth: 0, values: 0 }
    }

    fn error(&self, kind: ErrorKind) -> Error {
        Error { offset: self.pos, kind }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> Result<u8, Error> {
        while matches!(self.bytes.get(self.pos), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.pos += 1;
        }
        self.byte()
    }

    /// Returns the next byte without consuming it.
    fn byte(&self) -> Result<u8, Error> {
        self.bytes.get(self.pos).copied().ok_or_else(|| match self.mode {
            Mode::Stream => self.error(ErrorKind::TruncatedStream),
            Mode::Document => self.error(ErrorKind::TruncatedDocument),
        })
    }

    /// Returns the syntax error for the current byte.
    fn invalid<T>(&self, context: &str) -> Result<T, Error> {
        Err(self.error(ErrorKind::InvalidCharacter { byte: self.byte()?, context: context.to_owned() }))
    }

    fn value(&mut self) -> Result<Json<'a>, Error> {
        self.values += 1;
        if self.values > self.limits.values {
            return Err(self.error(ErrorKind::TooManyValues));
        }
        match self.peek()? {
            b'{' => self.nested(Self::object),
            b'[' => self.nested(Self::list),
            b'"' => self.string().map(Json::Text),
            b't' => self.literal("true", Json::Bool(true)),
            b'f' => self.literal("false", Json::Bool(false)),
            b'n' => self.literal("null", Json::Null),
            b'-' | b'0'..=b'9' => self.number(),
            _ => self.invalid("looking for beginning of value"),
        }
    }

    fn nested(&mut self, read: fn(&mut Self) -> Result<Json<'a>, Error>) -> Result<Json<'a>, Error> {
        self.depth += 1;
        if self.depth > self.limits.depth {
            return Err(self.error(ErrorKind::TooDeep));
        }
        self.pos += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    fn object(&mut self) -> Result<Json<'a>, Error> {
        let mut members = Vec::new();
        let mut seen_keys = self.limits.unique_keys.then(HashSet::new);
        if self.peek()? == b'}' {
            self.pos += 1;
            return Ok(Json::Object(members));
        }
        loop {
            if self.peek()? != b'"' {
                return self.invalid("looking for beginning of object key string");
            }
            let offset = self.pos;
            let key = self.string()?;
            if seen_keys.as_mut().is_some_and(|seen| !seen.insert(key.clone())) {
                return Err(Error { offset, kind: ErrorKind::DuplicateKey(key.into_owned()) });
            }
            if self.peek()? != b':' {
                return self.invalid("after object key");
            }
            self.pos += 1;
            members.push((key, self.value()?));
            match self.peek()? {
                b',' => self.pos += 1,
                b'}' => {
                    self.pos += 1;
                    return Ok(Json::Object(members));
                }
                _ => return self.invalid("after object key:value pair"),
            }
        }
    }

    fn list(&mut self) -> Result<Json<'a>, Error> {
        let mut items = Vec::new();
        if self.peek()? == b']' {
            self.pos += 1;
            return Ok(Json::List(items));
        }
        loop {
            items.push(self.value()?);
            match self.peek()? {
                b',' => self.pos += 1,
                b']' => {
                    self.pos += 1;
                    return Ok(Json::List(items));
                }
                _ => return self.invalid("after array element"),
            }
        }
    }

    fn literal(&mut self, word: &str, value: Json<'a>) -> Result<Json<'a>, Error> {
        for expected in word.bytes() {
            if self.byte()? != expected {
                return self.invalid(&format!("in literal {word} (expecting {})", quote(expected)));
            }
            self.pos += 1;
        }
        Ok(value)
    }

    fn digits(&mut self, context: &str) -> Result<(), Error> {
        if !self.byte()?.is_ascii_digit() {
            return self.invalid(context);
        }
        while self.bytes.get(self.pos).is_some_and(u8::is_ascii_digit) {
            self.pos += 1;
        }
        Ok(())
    }

    fn number(&mut self) -> Result<Json<'a>, Error> {
        let start = self.pos;
        if self.byte()? == b'-' {
            self.pos += 1;
        }
        if self.byte()? == b'0' {
            self.pos += 1;
        } else {
            self.digits("in numeric literal")?;
        }
        if self.bytes.get(self.pos) == Some(&b'.') {
            self.pos += 1;
            self.digits("after decimal point in numeric literal")?;
        }
        if matches!(self.bytes.get(self.pos), Some(b'e' | b'E')) {
            self.pos += 1;
            if matches!(self.bytes.get(self.pos), Some(b'+' | b'-')) {
                self.pos += 1;
            }
            self.digits("in exponent of numeric literal")?;
        }
        let text = std::str::from_utf8(&self.bytes[start..self.pos]).expect("digits and signs are ASCII");
        if self.mode == Mode::Document && !text.parse().is_ok_and(f64::is_finite) {
            return Err(self.error(ErrorKind::NumberOutOfRange(text.to_owned())));
        }
        Ok(Json::Number(text))
    }

    /// Parses a string, starting at its opening quote.
    fn string(&mut self) -> Result<Cow<'a, str>, Error> {
        self.pos += 1;
        let start = self.pos;
        loop {
            match self.byte()? {
                b'"' => {
                    let text = String::from_utf8_lossy(&self.bytes[start..self.pos]);
                    self.pos += 1;
                    return Ok(text);
                }
                b'\\' => break,
                0..0x20 => return self.invalid("in string literal"),
                _ => self.pos += 1,
            }
        }
        let mut text = self.bytes[start..self.pos].to_vec();
        loop {
            match self.byte()? {
                b'"' => {
                    self.pos += 1;
                    return Ok(Cow::Owned(String::from_utf8_lossy(&text).into_owned()));
                }
                b'\\' => {
                    self.pos += 1;
                    let unescaped = self.escape()?;
                    text.extend_from_slice(unescaped.encode_utf8(&mut [0; 4]).as_bytes());
                }
                0..0x20 => return self.invalid("in string literal"),
                byte => {
                    text.push(byte);
                    self.pos += 1;
                }
            }
        }
    }

    /// Parses the escape sequence after a backslash.
    fn escape(&mut self) -> Result<char, Error> {
        let character = match self.byte()? {
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            byte @ (b'\\' | b'/' | b'"') => char::from(byte),
            b'u' => {
                self.pos += 1;
                return self.unicode_escape();
            }
            _ => return self.invalid("in string escape code"),
        };
        self.pos += 1;
        Ok(character)
    }

    fn hex4(&mut self) -> Result<u32, Error> {
        let mut code = 0;
        for _ in 0..4 {
            match char::from(self.byte()?).to_digit(16) {
                Some(digit) => code = code * 16 + digit,
                None => return self.invalid("in \\u hexadecimal character escape"),
            }
            self.pos += 1;
        }
        Ok(code)
    }

    /// Parses the digits of a `\u` escape, including the second half of a surrogate pair. Lone
    /// surrogates become U+FFFD.
    fn unicode_escape(&mut self) -> Result<char, Error> {
        let first = self.hex4()?;
        if (0xd800..0xdc00).contains(&first) && self.bytes[self.pos..].starts_with(b"\\u") {
            let saved_pos = self.pos;
            self.pos += 2;
            let second = self.hex4()?;
            if (0xdc00..0xe000).contains(&second) {
                let code = 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
                return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            self.pos = saved_pos;
        }
        Ok(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER))
    }
}

/// Quotes a byte as Go does in syntax errors.
fn quote(byte: u8) -> String {
    let inner = match byte {
        b'\'' => "\\'".into(),
        b'\\' => "\\\\".into(),
        b'\n' => "\\n".into(),
        b'\r' => "\\r".into(),
        b'\t' => "\\t".into(),
        0x07 => "\\a".into(),
        0x08 => "\\b".into(),
        0x0b => "\\v".into(),
        0x0c => "\\f".into(),
        0..0x20 | 0x7f => format!("\\x{byte:02x}"),
        0x80..=0xa0 | 0xad => format!("\\u{byte:04x}"),
        _ => char::from(byte).to_string(),
    };
    format!("'{inner}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { depth: 64, values: 1000, unique_keys: false };

    fn scan(bytes: &[u8]) -> Result<Json<'_>, Error> {
        scan_first(bytes, LIMITS)
    }

    #[test]
    fn syntax_errors_match_go() {
        let cases: [(&[u8], &str); 24] = [
            (b"", "EOF"),
            (b" \n", "EOF"),
            (b"{", "unexpected EOF"),
            (b"{\"a\":\"b", "unexpected EOF"),
            (b"x", "invalid character 'x' looking for beginning of value"),
            (b"{bad", "invalid character 'b' looking for beginning of object key string"),
            (b"{'a':1}", "invalid character '\\'' looking for beginning of object key string"),
            (b"{\"a\" 1}", "invalid character '1' after object key"),
            (b"{\"a\":1 1}", "invalid character '1' after object key:value pair"),
            (b"{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            (b"{\"a\":tru3}", "invalid character '3' in literal true (expecting 'e')"),
            (b"{\"a\":01}", "invalid character '1' after object key:value pair"),
            (b"{\"a\":-}", "invalid character '}' in numeric literal"),
            (b"{\"a\":1.}", "invalid character '}' after decimal point in numeric literal"),
            (b"{\"a\":1e}", "invalid character '}' in exponent of numeric literal"),
            (b"{\"a\":\"\\x\"}", "invalid character 'x' in string escape code"),
            (b"{\"a\":\"\\u00zz\"}", "invalid character 'z' in \\u hexadecimal character escape"),
            (b"{\"a\":\"\tx\"}", "invalid character '\\t' in string literal"),
            (b"[1 2]", "invalid character '2' after array element"),
            (b"[1,]", "invalid character ']' looking for beginning of value"),
            ("{é".as_bytes(), "invalid character 'Ã' looking for beginning of object key string"),
            (b"\x01", "invalid character '\\x01' looking for beginning of value"),
            (b"\x7f", "invalid character '\\x7f' looking for beginning of value"),
            (b"\"", "unexpected EOF"),
        ];
        for (body, expected) in cases {
            assert_eq!(scan(body).expect_err("not JSON").to_string(), expected, "{}", body.escape_ascii());
        }
    }

    #[test]
    fn document_errors_match_go_and_have_offsets() {
        for (text, offset, expected) in [
            (" ", 1, "unexpected end of JSON input"),
            ("{\"a\":", 5, "unexpected end of JSON input"),
            ("{} x", 3, "invalid character 'x' after top-level value"),
            ("[1e999]", 6, "json: cannot unmarshal number 1e999 into Go value of type float64"),
        ] {
            let error = scan_document(text.as_bytes(), LIMITS).expect_err("invalid");
            assert_eq!((error.offset, error.to_string().as_str()), (offset, expected), "{text}");
        }
        assert_eq!(scan_document(b" 1 \n", LIMITS), Ok(Json::Number("1")));
        assert_eq!(scan(b"1e999"), Ok(Json::Number("1e999")), "the field's type decides");
    }

    #[test]
    fn duplicate_keys_are_rejected_on_request() {
        let (text, unique) = (br#"{"a":{"a":1},"\u0061":2}"#, Limits { unique_keys: true, ..LIMITS });
        assert!(scan_document(text, LIMITS).is_ok());
        assert_eq!(scan_document(text, unique), Err(Error { offset: 13, kind: ErrorKind::DuplicateKey("a".into()) }));
    }

    #[test]
    fn nesting_is_bounded() {
        let deep = "[".repeat(100_000);
        assert_eq!(scan(deep.as_bytes()).expect_err("too deep").to_string(), "exceeded max depth");
        let fine = format!("{}{}", "[".repeat(LIMITS.depth), "]".repeat(LIMITS.depth));
        assert!(scan(fine.as_bytes()).is_ok());
    }

    #[test]
    fn the_number_of_values_is_bounded() {
        let list = |count: usize| format!("[{}]", vec!["1"; count].join(","));
        assert!(scan(list(LIMITS.values - 1).as_bytes()).is_ok());
        assert_eq!(scan(list(LIMITS.values).as_bytes()).expect_err("too many").to_string(), TOO_MANY);
    }

    #[test]
    fn strings_are_unescaped_and_bytes_after_the_value_are_ignored() {
        let body = br#"  ["a\n\u00e9\ud83d\ude00\ud83dx", 1.50, null] trailing"#;
        let expected = Json::List(vec![Json::Text("a\né\u{1f600}\u{fffd}x".into()), Json::Number("1.50"), Json::Null]);
        assert_eq!(scan(body), Ok(expected));
    }
}
