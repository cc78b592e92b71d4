//! Encoding of tags as SWIM node metadata (`spec/gossip.md` 4.1).

use super::member::Tags;
use crate::EncodeError;
use bytes::Bytes;
use tribune_codec::msgpack;

/// Maximum encoded size in bytes, which is the limit for node metadata.
pub const MAX_ENCODED: usize = 512;

/// First byte of encoded tags. Metadata without it is the role string of an old node.
const MAGIC: u8 = 0xff;

/// Encodes tags.
///
/// # Errors
/// Returns an error if the result exceeds [`MAX_ENCODED`] bytes.
pub fn encode(tags: &Tags) -> Result<Bytes, EncodeError> {
    let mut out = vec![MAGIC];
    msgpack::append(&mut out, tags)?;
    if out.len() > MAX_ENCODED {
        return Err(EncodeError::TagsTooLarge(MAX_ENCODED));
    }
    Ok(out.into())
}

/// Decodes node metadata. Malformed input yields no tags.
pub fn decode(meta: &[u8]) -> Tags {
    match meta.split_first() {
        None => Tags::from([("role".to_owned(), String::new())]),
        Some((&MAGIC, encoded)) => msgpack::from_prefix(encoded).map(|(tags, _)| tags).unwrap_or_default(),
        Some(_) => Tags::from([("role".to_owned(), String::from_utf8_lossy(meta).into_owned())]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_round_trip() {
        let tags = Tags::from([("role".into(), "db".into()), ("version".into(), "2".into())]);
        let encoded = encode(&tags).unwrap();
        assert_eq!(encoded[..2], [0xff, 0x82]);
        assert_eq!(decode(&encoded), tags);
        assert_eq!(encode(&Tags::new()).unwrap()[..], [0xff, 0x80]);
    }

    #[test]
    fn legacy_metadata_is_a_role_and_malformed_metadata_is_empty() {
        let role = |value: &str| Tags::from([("role".to_owned(), value.to_owned())]);
        for (meta, tags) in [
            (&b"webserver"[..], role("webserver")),
            (b"", role("")),
            (b"\xff\x80", Tags::new()),
            (b"\xff\x91\x01", Tags::new()),
            (b"\xff\xdf\xff\xff\xff\xff", Tags::new()),
        ] {
            assert_eq!(decode(meta), tags, "{meta:?}");
        }
    }

    #[test]
    fn tags_over_512_bytes_are_rejected() {
        let tags = |len| Tags::from([("t".to_owned(), "x".repeat(len))]);
        assert_eq!(encode(&tags(505)).unwrap().len(), 512);
        assert_eq!(encode(&tags(506)).unwrap_err().to_string(), "Encoded length of tags exceeds limit of 512 bytes");
    }
}
