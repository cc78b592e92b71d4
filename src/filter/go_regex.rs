//! Translates Go (RE2) regular expressions for the `regex` crate.
//!
//! The two syntaxes are nearly identical. In Go, `\d \w \s \b` are ASCII-only, `\Q...\E` and octal
//! escapes exist, and class set operations and the `x` flag do not. Go's error messages are part of
//! the API.

use regex::{Regex, RegexBuilder};
use tribune_telemetry::limits;

/// Maximum repeat count.
const MAX_REPEAT: u32 = 1000;
/// Maximum pattern length in bytes.
pub const MAX_BYTES: usize = 4 << 10;
/// Memory limit in bytes for a compiled pattern, and separately for its DFA cache. This also bounds
/// compile and match time.
pub const MAX_COMPILED: usize = 256 << 10;
/// Maximum cost of the wide character classes in a pattern. The `regex` crate expands them before
/// it applies its size limit. Each costs 1, or [`FOLDED_CLASS_COST`] if it is case-insensitive,
/// because folding visits up to a million characters.
const MAX_CLASS_COST: usize = 64;
const FOLDED_CLASS_COST: usize = 16;
/// A range of more characters than this is a wide class, like a Unicode property or a negated class
/// inside brackets.
const WIDE_RANGE: u32 = 4096;

/// Why a pattern does not compile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexError {
    /// The pattern exceeds [`MAX_BYTES`] with this number of bytes.
    #[error("error parsing regexp: expression too large: {0} bytes, at most {MAX_BYTES}")]
    TooLong(usize),
    /// Go rejects the pattern.
    #[error("error parsing regexp: {reason}: `{part}`")]
    Syntax {
        /// Go's error code, such as `missing closing )`.
        reason: &'static str,
        /// The offending part of the pattern.
        part: String,
    },
    /// This pattern exceeds [`MAX_COMPILED`] when compiled.
    #[error("error parsing regexp: expression too large: `{0}`")]
    TooComplex(String),
    /// The `regex` crate rejects the translation of this pattern.
    #[error("error parsing regexp: invalid or unsupported syntax: `{0}`")]
    Unsupported(String),
}

/// Compiles a Go pattern within the size limits. Errors are Go's (`error parsing regexp: ...`). All
/// untrusted patterns must go through this function.
pub fn compile(pattern: &str) -> Result<Regex, RegexError> {
    if pattern.len() > MAX_BYTES {
        limits::FILTER_PATTERNS.exceeded();
        return Err(RegexError::TooLong(pattern.len()));
    }
    let translated = Translator::new(pattern)
        .run()
        .map_err(|(reason, part)| RegexError::Syntax { reason, part: part.to_owned() })?;
    let built = RegexBuilder::new(&translated).size_limit(MAX_COMPILED).dfa_size_limit(MAX_COMPILED).build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => {
            limits::FILTER_PATTERNS.exceeded();
            RegexError::TooComplex(pattern.to_owned())
        }
        _ => RegexError::Unsupported(pattern.to_owned()),
    })
}

/// Compiles a Go pattern that must match the entire string, optionally ignoring case.
///
/// # Errors
/// Returns an error if the pattern is invalid or too large.
pub fn compile_whole(pattern: &str, ignore_case: bool) -> Result<Regex, RegexError> {
    // Validate the pattern alone first, because `a)|(b` would become valid once wrapped in a group.
    compile(pattern)?;
    compile(&format!("{}^(?:{pattern})$", if ignore_case { "(?i)" } else { "" }))
}

/// Returns an upper bound of the compiled size of a pattern, at most four times too large and at
/// least 4 KiB. A pattern that does not compile counts as [`MAX_COMPILED`]. The `regex` crate
/// reports no size, so this tries increasing limits.
pub fn compiled_size(pattern: &str) -> usize {
    if pattern.len() > MAX_BYTES {
        return MAX_COMPILED;
    }
    let Ok(translated) = Translator::new(pattern).run() else { return MAX_COMPILED };
    let anchored = format!("^(?:{translated})$");
    let fits = |limit: &usize| RegexBuilder::new(&anchored).size_limit(*limit).build().is_ok();
    [MAX_COMPILED / 64, MAX_COMPILED / 16, MAX_COMPILED / 4].into_iter().find(fits).unwrap_or(MAX_COMPILED)
}

/// Returns whether `text` is a valid Unicode class such as `\pL`, without compiling it.
fn is_property(text: &str) -> bool {
    !matches!(RegexBuilder::new(text).size_limit(0).build(), Err(regex::Error::Syntax(_)))
}

type Step<'p, T = ()> = Result<T, (&'static str, &'p str)>;

struct Translator<'p> {
    pattern: &'p str,
    at: usize,
    out: String,
    /// Whether any part so far is case-insensitive.
    folds_case: bool,
    /// Cost of the wide classes so far; see [`MAX_CLASS_COST`].
    class_cost: usize,
}

const BAD_ESCAPE: &str = "invalid escape sequence";
const BAD_RANGE: &str = "invalid character class range";
const BAD_PERL: &str = "invalid or unsupported Perl syntax";
const BAD_NAME: &str = "invalid named capture";
const BAD_COUNT: &str = "invalid repeat count";

/// Returns the bracket contents of a Perl class such as `\d`, and whether it is negated.
fn perl_class(letter: char) -> Option<(&'static str, bool)> {
    match letter.to_ascii_lowercase() {
        'd' => Some("0-9"),
        'w' => Some("0-9A-Za-z_"),
        's' => Some("\\t\\n\\f\\r "),
        _ => None,
    }
    .map(|set| (set, letter.is_ascii_uppercase()))
}

impl<'p> Translator<'p> {
    fn new(pattern: &'p str) -> Self {
        Translator { pattern, at: 0, out: String::with_capacity(pattern.len() + 8), folds_case: false, class_cost: 0 }
    }

    fn charge_wide_class(&mut self) -> Step<'p> {
        self.class_cost += if self.folds_case { FOLDED_CLASS_COST } else { 1 };
        if self.class_cost > MAX_CLASS_COST {
            limits::FILTER_PATTERNS.exceeded();
            return Err(("expression too large", self.pattern));
        }
        Ok(())
    }

    fn rest(&self) -> &'p str {
        &self.pattern[self.at..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.at += c.len_utf8();
        Some(c)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let found = self.rest().starts_with(prefix);
        self.at += if found { prefix.len() } else { 0 };
        found
    }

    fn run(mut self) -> Step<'p, String> {
        let mut open = 0_usize;
        // Whether a repetition here would lack an operand, and where the previous repetition
        // started.
        let mut nothing_before = true;
        let mut last_repeat: Option<usize> = None;
        while let Some(c) = self.peek() {
            let start = self.at;
            if let Some(is_repeat) = self.repetition()? {
                if is_repeat {
                    if nothing_before {
                        return Err(("missing argument to repetition operator", &self.pattern[start..self.at]));
                    }
                    if let Some(before) = last_repeat {
                        return Err(("invalid nested repetition operator", &self.pattern[before..self.at]));
                    }
                    self.eat("?");
                    self.out.push_str(&self.pattern[start..self.at]);
                    last_repeat = Some(start);
                } else {
                    self.out.push_str("\\{");
                    self.at += 1;
                    (nothing_before, last_repeat) = (false, None);
                }
                continue;
            }
            last_repeat = None;
            nothing_before = false;
            match c {
                '(' => {
                    open += usize::from(self.group()?);
                    nothing_before = true;
                }
                ')' => {
                    open = open.checked_sub(1).ok_or(("unexpected )", self.pattern))?;
                    self.copy();
                }
                '|' => {
                    self.copy();
                    nothing_before = true;
                }
                '[' => self.class()?,
                '\\' => self.escape()?,
                '&' | '~' | '-' | '#' | ' ' | '}' | ']' => {
                    self.at += 1;
                    self.out.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
                }
                _ => self.copy(),
            }
        }
        if open > 0 { Err(("missing closing )", self.pattern)) } else { Ok(self.out) }
    }

    fn copy(&mut self) {
        if let Some(c) = self.bump() {
            self.out.push(c);
        }
    }

    /// Consumes a repetition operator and returns `Some(true)`. Returns `Some(false)` at a literal
    /// `{`, and `None` otherwise.
    fn repetition(&mut self) -> Step<'p, Option<bool>> {
        match self.peek() {
            Some('*' | '+' | '?') => {
                self.at += 1;
                Ok(Some(true))
            }
            Some('{') => {
                let Some((min, max, len)) = repeat_bounds(self.rest()) else { return Ok(Some(false)) };
                let text = &self.rest()[..len];
                if min > MAX_REPEAT || max.is_some_and(|max| max > MAX_REPEAT || max < min) {
                    return Err((BAD_COUNT, text));
                }
                self.at += len;
                Ok(Some(true))
            }
            _ => Ok(None),
        }
    }

    /// Translates the start of a group. Returns true if it opens a group, and false if it only sets
    /// flags.
    fn group(&mut self) -> Step<'p, bool> {
        let rest = self.rest();
        if !rest.starts_with("(?") {
            self.copy();
            return Ok(true);
        }
        let look_behind = rest.starts_with("(?<=") || rest.starts_with("(?<!");
        if let Some(prefix) = ["(?P<", "(?<"].into_iter().find(|prefix| !look_behind && rest.starts_with(prefix)) {
            let end = rest.find('>').ok_or((BAD_NAME, rest))?;
            let name = &rest[prefix.len()..end];
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                return Err((BAD_NAME, &rest[..=end]));
            }
            // Drop the name: it is unused, and Go allows a leading digit.
            self.out.push('(');
            self.at += end + 1;
            return Ok(true);
        }
        let (mut negative, mut saw_flag) = (false, false);
        for (offset, c) in rest.char_indices().skip(2) {
            let end = offset + c.len_utf8();
            match c {
                'i' => (saw_flag, self.folds_case) = (true, self.folds_case || !negative),
                'm' | 's' | 'U' => saw_flag = true,
                '-' if !negative => (negative, saw_flag) = (true, false),
                ':' | ')' if !negative || saw_flag => {
                    if end > "(?)".len() || c == ':' {
                        self.out.push_str(&rest[..end]);
                    }
                    self.at += end;
                    return Ok(c == ':');
                }
                _ => return Err((BAD_PERL, &rest[..end])),
            }
        }
        Err(("missing argument to repetition operator", "?"))
    }

    /// Translates a bracket class, escaping every character so that none is read as a set operator.
    fn class(&mut self) -> Step<'p> {
        let whole = self.rest();
        let unclosed = ("missing closing ]", whole);
        self.at += 1;
        self.out.push('[');
        if self.eat("^") {
            self.out.push('^');
        }
        let mut first = true;
        loop {
            let start = self.at;
            match self.peek().ok_or(unclosed)? {
                ']' if !first => {
                    self.at += 1;
                    self.out.push(']');
                    return Ok(());
                }
                '-' if !first && !self.rest().starts_with("-]") => {
                    // Go allows a dash only at either end or in a range.
                    let next = self.rest().chars().nth(1).map_or(0, char::len_utf8);
                    return Err((BAD_RANGE, &self.pattern[start..start + 1 + next]));
                }
                '[' if self.rest().starts_with("[:") => {
                    if let Some(end) = self.rest().find(":]") {
                        let name = &self.rest()[..end + 2];
                        if !is_posix(name) {
                            return Err((BAD_RANGE, name));
                        }
                        if self.folds_case && name.starts_with("[:^") {
                            self.charge_wide_class()?;
                        }
                        self.out.push_str(name);
                        self.at += name.len();
                        first = false;
                        continue;
                    }
                }
                '\\' => {
                    let letter = self.rest().chars().nth(1);
                    if let Some((set, negated)) = letter.and_then(perl_class) {
                        if self.folds_case && negated {
                            self.charge_wide_class()?;
                        }
                        self.out.push_str(&if negated { format!("[^{set}]") } else { set.to_owned() });
                        self.at += 2;
                        first = false;
                        continue;
                    }
                    if let Some('p' | 'P') = letter {
                        self.property()?;
                        first = false;
                        continue;
                    }
                }
                _ => {}
            }
            first = false;
            let low = self.class_char(unclosed)?;
            let mut high = low;
            if self.rest().starts_with('-') && !self.rest().starts_with("-]") {
                self.at += 1;
                high = self.class_char(unclosed)?;
                if high < low {
                    return Err((BAD_RANGE, &self.pattern[start..self.at]));
                }
            }
            if self.folds_case && high - low > WIDE_RANGE {
                self.charge_wide_class()?;
            }
            self.out.push_str(&format!("\\x{{{low:X}}}-\\x{{{high:X}}}"));
        }
    }

    fn class_char(&mut self, unclosed: (&'static str, &'p str)) -> Step<'p, u32> {
        match self.peek().ok_or(unclosed)? {
            '\\' => self.escaped_char(),
            c => {
                self.at += c.len_utf8();
                Ok(u32::from(c))
            }
        }
    }

    /// Translates an escape outside a bracket class.
    fn escape(&mut self) -> Step<'p> {
        let Some(letter) = self.rest().chars().nth(1) else {
            return Err(("trailing backslash at end of expression", ""));
        };
        if let Some((set, negated)) = perl_class(letter) {
            self.out.push_str(&format!("[{}{set}]", if negated { "^" } else { "" }));
            self.at += 2;
            return Ok(());
        }
        match letter {
            'A' | 'z' => self.out.push_str(&self.rest()[..2]),
            'b' | 'B' => self.out.push_str(&format!("(?-u:\\{letter})")),
            'C' => self.out.push_str("(?s:.)"),
            'Q' => {
                self.at += 2;
                let rest = self.rest();
                let (quoted, len) = rest.split_once("\\E").map_or((rest, rest.len()), |(q, _)| (q, q.len() + 2));
                self.out.push_str(&format!("(?:{})", regex::escape(quoted)));
                self.at += len;
                return Ok(());
            }
            'p' | 'P' => return self.property(),
            _ => {
                let code = self.escaped_char()?;
                self.out.push_str(&format!("\\x{{{code:X}}}"));
                return Ok(());
            }
        }
        self.at += 2;
        Ok(())
    }

    /// Translates a Unicode class: `\pN`, `\p{Greek}` or `\p{^Greek}`.
    fn property(&mut self) -> Step<'p> {
        self.charge_wide_class()?;
        let rest = self.rest();
        let len = match rest[2..].chars().next() {
            Some('{') => rest.find('}').ok_or((BAD_RANGE, rest))? + 1,
            Some(c) => 2 + c.len_utf8(),
            None => return Err((BAD_RANGE, rest)),
        };
        let text = &rest[..len];
        let plain = text.replacen("{^", "{", 1);
        let property = if plain == text {
            plain
        } else {
            let letter = if text.starts_with("\\p") { "\\P" } else { "\\p" };
            format!("{letter}{}", &plain[2..])
        };
        if !is_property(&property) {
            return Err((BAD_RANGE, text));
        }
        self.out.push_str(&property);
        self.at += len;
        Ok(())
    }

    /// Parses a single-character escape and returns its code point.
    fn escaped_char(&mut self) -> Step<'p, u32> {
        let start = self.at;
        self.at += 1;
        let Some(c) = self.bump() else { return Err(("trailing backslash at end of expression", "")) };
        let bad = |this: &Self| (BAD_ESCAPE, &this.pattern[start..this.at]);
        let octal = |c: Option<char>| c.and_then(|c| c.to_digit(8));
        match c {
            '1'..='7' if octal(self.peek()).is_none() => Err(bad(self)),
            '0'..='7' => {
                let mut code = octal(Some(c)).unwrap_or_default();
                for _ in 0..2 {
                    let Some(digit) = octal(self.peek()) else { break };
                    code = code * 8 + digit;
                    self.at += 1;
                }
                Ok(code)
            }
            'x' if self.eat("{") => {
                let digits = self.rest().find('}').map(|end| &self.rest()[..end]).ok_or_else(|| {
                    self.at = self.pattern.len();
                    bad(self)
                })?;
                self.at += digits.len() + 1;
                u32::from_str_radix(digits, 16).ok().filter(|c| char::from_u32(*c).is_some()).ok_or_else(|| bad(self))
            }
            'x' => {
                let mut code = 0;
                for _ in 0..2 {
                    let digit = self.bump().and_then(|c| c.to_digit(16)).ok_or_else(|| bad(self))?;
                    code = code * 16 + digit;
                }
                Ok(code)
            }
            'a' => Ok(7),
            'f' => Ok(12),
            'n' => Ok(10),
            'r' => Ok(13),
            't' => Ok(9),
            'v' => Ok(11),
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => Ok(u32::from(c)),
            _ => Err(bad(self)),
        }
    }
}

fn is_posix(name: &str) -> bool {
    const NAMES: [&str; 14] = [
        "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper",
        "word", "xdigit",
    ];
    NAMES.contains(&name.trim_start_matches("[:").trim_start_matches('^').trim_end_matches(":]"))
}

/// Parses `{n}`, `{n,}` or `{n,m}`. Returns `None` if the brace is a literal.
fn repeat_bounds(text: &str) -> Option<(u32, Option<u32>, usize)> {
    let end = text.find('}')?;
    let number = |digits: &str| {
        let canonical = !digits.is_empty()
            && digits.bytes().all(|b| b.is_ascii_digit())
            && (digits.len() == 1 || !digits.starts_with('0'));
        canonical.then(|| digits.parse().unwrap_or(u32::MAX))
    };
    let inside = &text[1..end];
    let (min, max) = match inside.split_once(',') {
        None => (number(inside)?, Some(number(inside)?)),
        Some((min, "")) => (number(min)?, None),
        Some((min, max)) => (number(min)?, Some(number(max)?)),
    };
    Some((min, max, end + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_patterns_return_go_error_messages() {
        for (pattern, error) in [
            ("(", "missing closing ): `(`"),
            ("a)", "unexpected ): `a)`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("*", "missing argument to repetition operator: `*`"),
            ("a|*", "missing argument to repetition operator: `*`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            ("[a", "missing closing ]: `[a`"),
            ("(?=x)", "invalid or unsupported Perl syntax: `(?=`"),
            ("(?<!x)", "invalid or unsupported Perl syntax: `(?<`"),
            ("\\8", "invalid escape sequence: `\\8`"),
            ("\\y", "invalid escape sequence: `\\y`"),
            ("x{1001}", "invalid repeat count: `{1001}`"),
            ("a{2,1}", "invalid repeat count: `{2,1}`"),
            ("(?P<n", "invalid named capture: `(?P<n`"),
            ("\\", "trailing backslash at end of expression: ``"),
        ] {
            let error = format!("error parsing regexp: {error}");
            assert_eq!(compile(pattern).expect_err(pattern).to_string(), error, "{pattern}");
        }
    }

    #[test]
    fn compile_whole_anchors_and_rejects_unbalanced_groups() {
        let whole = compile_whole("a|bc", true).expect("a pattern");
        assert_eq!(["a", "BC", "ac"].map(|text| whole.is_match(text)), [true, true, false]);
        assert!(compile_whole("a|bc", false).is_ok_and(|whole| !whole.is_match("BC")));
        assert!(compile_whole("a)|(b", false).is_err());
    }

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, text, matches) in [
            ("e", "web", true),
            ("^w.b$", "web", true),
            ("^\\d+$", "42", true),
            ("^\\d+$", "\u{663}", false),
            ("^\\w$", "\u{e9}", false),
            ("\\bweb\\b", "a web b", true),
            ("[a&&b]", "&", true),
            ("[[]", "[", true),
            ("[]a]", "]", true),
            ("[^]a]", "]", false),
            ("[a\\-z]", "-", true),
            ("[\\d.-]", "-", true),
            ("\\Qa.b\\E+", "a.b", true),
            ("\\Qa.b", "axb", false),
            ("(?i)WEB", "web", true),
            ("(?P<name>w)eb", "web", true),
            ("a{,2}", "a{,2}", true),
            ("a{2}", "aa", true),
            ("\\x41\\x{42}\\103", "ABC", true),
            ("[[:alpha:]]", "x", true),
            ("\\pL", "\u{e9}", true),
            ("a b#c", "a b#c", true),
            ("^(?:a|b)*?$", "abab", true),
            ("", "anything", true),
        ] {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert_eq!(regex.is_match(text), matches, "{pattern} on {text}");
        }
    }
}
