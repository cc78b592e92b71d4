//! Alternative spellings of paths and header names that applications treat as equal and Envoy does
//! not.

/// The maximum number of `-` and `_` in a header name for which all spellings are listed.
const MAX_SEPARATORS: usize = 4;

/// The maximum number of decoded path bytes in a pattern. It keeps the RE2 program far below the
/// size limit in the bootstrap configuration: Envoy rejects a whole update for one pattern above
/// it.
const MAX_PATH_BYTES: usize = 1024;

const SEPARATORS: [char; 2] = ['-', '_'];

/// Returns whether [`header_aliases`] lists every other spelling of `name`.
pub fn lists_all_aliases(name: &str) -> bool {
    name.matches(SEPARATORS).count() <= MAX_SEPARATORS
}

/// Returns the other header names that CGI and WSGI map to the same variable as `name`. Above
/// [`MAX_SEPARATORS`], returns only the spellings that use one separator throughout.
pub fn header_aliases(name: &str) -> Vec<String> {
    let name = name.to_ascii_lowercase();
    let mut aliases = if lists_all_aliases(&name) {
        let mut segments = name.split(SEPARATORS);
        let first = vec![segments.next().unwrap_or_default().to_owned()];
        segments.fold(first, |starts, segment| {
            starts.iter().flat_map(|start| SEPARATORS.map(|separator| format!("{start}{separator}{segment}"))).collect()
        })
    } else {
        vec![name.replace('_', "-"), name.replace('-', "_")]
    };
    aliases.retain(|alias| *alias != name);
    aliases
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Returns the first byte that `path` encodes, and the rest of `path`.
fn decode_first(path: &[u8]) -> Option<(u8, &[u8])> {
    let hex = |digit: &u8| char::from(*digit).to_digit(16);
    if let [b'%', high, low, rest @ ..] = path
        && let (Some(high), Some(low)) = (hex(high), hex(low))
    {
        return Some(((high * 16 + low) as u8, rest));
    }
    path.split_first().map(|(byte, rest)| (*byte, rest))
}

/// Returns an RE2 pattern for the percent-encodings of `path` that survive Envoy's normalization,
/// or `None` if normalization leaves only one. A path above [`MAX_PATH_BYTES`] is truncated and
/// treated as a prefix, so the pattern is only suitable for denying requests.
pub fn path_pattern(path: &str, is_prefix: bool) -> Option<String> {
    if path.bytes().all(|byte| byte == b'/' || is_unreserved(byte)) {
        return None;
    }
    let (mut pattern, mut rest) = (String::new(), path.as_bytes());
    for _ in 0..MAX_PATH_BYTES {
        let Some((byte, after)) = decode_first(rest) else { break };
        rest = after;
        match byte {
            b'.' => pattern.push_str(r"\."),
            // Envoy decodes unreserved characters and encodes bytes outside ASCII.
            _ if is_unreserved(byte) => pattern.push(char::from(byte)),
            0x80.. => pattern.push_str(&format!("%(?i:{byte:02x})")),
            _ => pattern.push_str(&format!(r"(?:\x{byte:02x}|%(?i:{byte:02x}))")),
        }
    }
    if is_prefix || !rest.is_empty() {
        pattern.push_str(r"\C*");
    }
    Some(pattern)
}
