//! Shell word splitting, quoting and unquoting, for completion.

/// A word of a command line that is being typed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Word {
    /// The unquoted value.
    pub text: String,
    /// The word as typed.
    pub raw: String,
    /// The quote that is still open at its end.
    pub open: Option<char>,
}

/// Splits a line at unquoted whitespace. The last word is the one under the cursor, and is empty
/// after trailing whitespace.
pub fn split(line: &str) -> Vec<Word> {
    let mut args = vec![Word::default()];
    let mut chars = line.chars();
    while let Some(ch) = chars.next() {
        let word = args.last_mut().expect("the list is never empty");
        if ch.is_whitespace() && word.open.is_none() {
            if !word.raw.is_empty() {
                args.push(Word::default());
            }
            continue;
        }
        word.raw.push(ch);
        match (ch, word.open) {
            ('\\', None) => {
                if let Some(next) = chars.next() {
                    word.raw.push(next);
                    word.text.push(next);
                }
            }
            ('\\', Some('"')) => {
                if let Some(next) = chars.next() {
                    word.raw.push(next);
                    if !matches!(next, '"' | '\\' | '$' | '`') {
                        word.text.push('\\');
                    }
                    word.text.push(next);
                }
            }
            ('\'' | '"', None) => word.open = Some(ch),
            (ch, Some(quote)) if ch == quote => word.open = None,
            _ => word.text.push(ch),
        }
    }
    args
}

/// Removes quotes and escapes from a word.
pub fn unquote(raw: &str) -> String {
    split(raw).pop().unwrap_or_default().text
}

/// Escapes `text` for insertion after the `open` quote, or outside quotes.
pub fn quote(text: &str, open: Option<char>) -> String {
    match open {
        Some('\'') => text.replace('\'', "'\\''"),
        Some(_) => escape(text, |ch| matches!(ch, '"' | '\\' | '$' | '`')),
        None => escape(text, |ch| ch.is_ascii() && !ch.is_ascii_alphanumeric() && !"-_./:=@%+,".contains(ch)),
    }
}

/// Quotes `text` without literal spaces, using `$'...'` if needed, for shells that split at spaces
/// before unquoting.
pub fn quote_without_spaces(text: &str) -> String {
    if quote(text, None) == text {
        return text.to_owned();
    }
    format!("$'{}'", escape(text, |ch| matches!(ch, '\'' | '\\')).replace(' ', "\\x20"))
}

fn escape(text: &str, special: fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for ch in text.chars() {
        if special(ch) {
            out.push('\\');
        }
        out.push(ch);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_split_at_unquoted_spaces() {
        let texts = |line: &str| split(line).into_iter().map(|word| word.text).collect::<Vec<_>>();
        assert_eq!(texts("tribune  kv get"), ["tribune", "kv", "get"]);
        assert_eq!(texts("tribune kv "), ["tribune", "kv", ""]);
        assert_eq!(texts(r#"a\ b 'c "d' "e \" \x f"g"#), ["a b", "c \"d", "e \" \\x fg"]);
        assert_eq!(split("a 'b c").pop(), Some(Word { text: "b c".into(), raw: "'b c".into(), open: Some('\'') }));
    }

    #[test]
    fn spaces_are_escaped_with_ansi_c_quoting() {
        let cases = [("app/x", "app/x"), ("a b", r"$'a\x20b'"), ("it's", r"$'it\'s'"), (r"a\b c", r"$'a\\b\x20c'")];
        for (text, expected) in cases {
            assert_eq!(quote_without_spaces(text), expected);
        }
    }

    #[test]
    fn quoting_round_trips() {
        for text in ["plain/key", "with space", "it's $HOME", "a\"b\\c`d", "ümläut;&|<>(){}[]*?!~#"] {
            assert_eq!(unquote(&quote(text, None)), text);
            assert_eq!(unquote(&format!("'{}'", quote(text, Some('\'')))), text);
            assert_eq!(unquote(&format!("\"{}\"", quote(text, Some('"')))), text);
        }
    }
}
