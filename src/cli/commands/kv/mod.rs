//! `kv`: the key/value store.

pub mod delete;
pub mod export;
pub mod get;
pub mod import;
pub mod put;

use crate::Command;
use base64::DecodeError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The `kv` command group.
pub static COMMAND: Command = Command::group(
    &["kv"],
    "Interact with the key-value store",
    "Usage: {program} kv <subcommand> [options] [args]

  Reads and writes the key-value store. See each subcommand's help for more
  examples.

  Write the value \"5\" to a key, creating it if necessary:

      $ {program} kv put redis/config/connections 5

  Read it back:

      $ {program} kv get redis/config/connections

  Show the key's metadata:

      $ {program} kv get -detailed redis/config/connections

  Delete it:

      $ {program} kv delete redis/config/connections",
);

/// Strips a leading slash, since keys are stored without one.
fn without_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// Decodes base64 like Go: skips line breaks, and returns the bytes decoded before an error.
fn decode(text: &[u8]) -> (Vec<u8>, Option<String>) {
    let text: Vec<u8> = text.iter().copied().filter(|b| !matches!(b, b'\r' | b'\n')).collect();
    let error = match STANDARD.decode(&text) {
        Ok(decoded) => return (decoded, None),
        Err(error) => error,
    };
    let offset = match error {
        DecodeError::InvalidByte(offset, _) | DecodeError::InvalidLastSymbol(offset, _) => offset,
        DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => text.len() / 4 * 4,
    };
    let whole = text.chunks_exact(4).map_while(|four| STANDARD.decode(four).ok());
    (whole.flatten().collect(), Some(format!("illegal base64 data at input byte {offset}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_base64_returns_the_decoded_prefix() {
        let error = |offset| Some(format!("illegal base64 data at input byte {offset}"));
        assert_eq!(decode(b"aGVs\nbG8=\n"), (b"hello".to_vec(), None));
        assert_eq!(decode(b"aGVs!bG8="), (b"hel".to_vec(), error(4)));
        assert_eq!(decode(b"aGVsbG8"), (b"hel".to_vec(), error(4)));
    }
}
