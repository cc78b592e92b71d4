//! Timestamps: RFC 3339 in JSON, Go's 15-byte binary form in msgpack (`spec/rpc.md` 5).
//! [`Timestamp`] supports arithmetic. The free functions are for `#[serde(with)]` on strings that
//! are only displayed.

use super::GoDuration;
use chrono::{DateTime, SecondsFormat, Utc};
use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Go's zero time.
pub const ZERO: &str = "0001-01-01T00:00:00Z";

/// Seconds from the zero time to the Unix epoch.
const UNIX_EPOCH_SECONDS: i64 = 62_135_596_800;

/// Seconds from the Unix epoch to the end of the year 9999.
const MAX_UNIX_SECONDS: i64 = 253_402_300_799;

/// Serializes an RFC 3339 string. The empty string is the zero time.
///
/// # Errors
/// Returns the serializer's errors.
pub fn serialize<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let text = if text.is_empty() { ZERO } else { text };
    if serializer.is_human_readable() {
        return serializer.serialize_str(text);
    }
    let time = DateTime::parse_from_rfc3339(text).map_or(DateTime::UNIX_EPOCH, |time| time.to_utc());
    serializer.serialize_bytes(&encode_binary(time))
}

/// Deserializes what [`serialize`] writes. `nil` is the zero time.
///
/// # Errors
/// Returns an error if the bytes are not a valid timestamp.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    if deserializer.is_human_readable() {
        return String::deserialize(deserializer);
    }
    deserializer.deserialize_bytes(BinaryTimeVisitor).map(format_rfc3339)
}

/// Encodes a time in Go's binary form: a version, seconds since the zero time, nanoseconds, and the
/// UTC marker.
fn encode_binary(time: DateTime<Utc>) -> [u8; 15] {
    let mut bytes = [0xff; 15];
    bytes[0] = 1;
    bytes[1..9].copy_from_slice(&(time.timestamp() + UNIX_EPOCH_SECONDS).to_be_bytes());
    bytes[9..13].copy_from_slice(&time.timestamp_subsec_nanos().to_be_bytes());
    bytes
}

struct BinaryTimeVisitor;

impl Visitor<'_> for BinaryTimeVisitor {
    type Value = DateTime<Utc>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a timestamp of 15 or 16 bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<DateTime<Utc>, E> {
        let seconds = match bytes {
            [] => return Ok(Timestamp::default().0),
            [1, rest @ ..] if rest.len() == 14 => rest,
            [2, rest @ ..] if rest.len() == 15 => rest,
            _ => return Err(E::invalid_length(bytes.len(), &self)),
        };
        let number = |range: std::ops::Range<usize>| {
            seconds[range].iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte))
        };
        let (seconds, nanos) = (number(0..8) as i64, number(8..12) as u32);
        let time = seconds.checked_sub(UNIX_EPOCH_SECONDS).and_then(|unix| DateTime::from_timestamp(unix, nanos));
        time.ok_or_else(|| E::custom("timestamp out of range"))
    }
}

/// Formats as RFC 3339 without trailing zeros in the fraction.
fn format_rfc3339(time: DateTime<Utc>) -> String {
    let text = time.to_rfc3339_opts(SecondsFormat::Nanos, true);
    let (head, _) = text.split_once('Z').unwrap_or((&text, ""));
    format!("{}Z", head.trim_end_matches('0').trim_end_matches('.'))
}

/// A UTC timestamp with nanosecond precision. The default is Go's zero time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(DateTime<Utc>);

impl Timestamp {
    /// Returns the current system time.
    pub fn now() -> Timestamp {
        Timestamp(tribune_env::now().into())
    }

    /// Creates a timestamp from Unix seconds, clamped to the years 1 to 9999.
    pub fn from_unix(seconds: i64) -> Timestamp {
        let seconds = seconds.clamp(-UNIX_EPOCH_SECONDS, MAX_UNIX_SECONDS);
        Timestamp(DateTime::from_timestamp(seconds, 0).expect("these years are in range"))
    }

    /// Returns the Unix time in seconds.
    pub fn unix(&self) -> i64 {
        self.0.timestamp()
    }

    /// Truncates to whole seconds.
    pub fn to_second(self) -> Timestamp {
        Timestamp::from_unix(self.unix())
    }

    /// Returns bytes that sort chronologically, for times from the zero time on.
    pub fn sort_key(&self) -> [u8; 12] {
        let mut key = [0; 12];
        key[..8].copy_from_slice(&(self.0.timestamp() + UNIX_EPOCH_SECONDS).to_be_bytes());
        key[8..].copy_from_slice(&self.0.timestamp_subsec_nanos().to_be_bytes());
        key
    }

    /// Returns whether this is the zero time.
    pub fn is_zero(&self) -> bool {
        *self == Timestamp::default()
    }

    /// Adds a duration, saturating on overflow.
    pub fn plus(&self, duration: GoDuration) -> Timestamp {
        let saturated = if duration.0 < 0 { DateTime::<Utc>::MIN_UTC } else { DateTime::<Utc>::MAX_UTC };
        Timestamp(self.0.checked_add_signed(chrono::Duration::nanoseconds(duration.0)).unwrap_or(saturated))
    }

    /// Returns the duration from `earlier` to this time, which may be negative. Saturates on
    /// overflow.
    pub fn since(&self, earlier: Timestamp) -> GoDuration {
        let time = self.0 - earlier.0;
        let saturated = if time < chrono::Duration::zero() { i64::MIN } else { i64::MAX };
        GoDuration(time.num_nanoseconds().unwrap_or(saturated))
    }
}

impl Default for Timestamp {
    fn default() -> Self {
        Timestamp(DateTime::from_timestamp(-UNIX_EPOCH_SECONDS, 0).expect("the year one is in range"))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_rfc3339(self.0))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Timestamp {
    type Err = String;

    /// Parses RFC 3339 and converts to UTC.
    fn from_str(text: &str) -> Result<Self, String> {
        let time = DateTime::parse_from_rfc3339(text);
        time.map(|time| Timestamp(time.to_utc())).map_err(|_| format!("parsing time {text:?}: not an RFC 3339 time"))
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str(&format_rfc3339(self.0)),
            false => serializer.serialize_bytes(&encode_binary(self.0)),
        }
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer)?.parse().map_err(de::Error::custom);
        }
        let time = deserializer.deserialize_bytes(BinaryTimeVisitor)?;
        // Accept only times that RFC 3339 can represent.
        let is_in_range = (-UNIX_EPOCH_SECONDS..=MAX_UNIX_SECONDS).contains(&time.timestamp());
        is_in_range.then_some(Timestamp(time)).ok_or_else(|| de::Error::custom("timestamp out of range"))
    }
}

#[cfg(test)]
mod tests {
    use super::Timestamp;
    use crate::{GoDuration, msgpack};
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct At(#[serde(with = "super")] String);

    #[test]
    fn timestamps_encode_as_fifteen_bytes() {
        let cases = [
            ("0001-01-01T00:00:00Z", "af010000000000000000 00000000ffff"),
            ("2026-11-20T22:14:11.160095564Z", "af010000000ee292bd33 098add4cffff"),
            ("2026-11-20T22:14:10Z", "af010000000ee292bd32 00000000ffff"),
        ];
        for (text, hex) in cases {
            let bytes = msgpack::to_vec(&At(text.into())).expect("encodes");
            let encoded_hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(encoded_hex, hex.replace(' ', ""));
            assert_eq!(msgpack::from_slice::<At>(&bytes).expect("decodes").0, text);
            let json = serde_json::to_string(&At(text.into())).expect("encodes");
            assert_eq!(json, format!("{text:?}"));
        }
        assert_eq!(msgpack::from_slice::<At>(&[0xc0]).expect("nil is zero").0, super::ZERO);
        for bad in [&[0xa3, 1, 2, 3][..], &[0xa1, 9], &[0xaf, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]] {
            assert!(msgpack::from_slice::<At>(bad).is_err());
        }
        let far = [&[0xaf, 1][..], &[0x7f; 8], &[0; 6]].concat();
        assert!(msgpack::from_slice::<At>(&far).is_err());
    }

    #[test]
    fn timestamps_support_arithmetic_and_round_trip() {
        let at: Timestamp = "2026-11-20T22:14:11.160095564Z".parse().expect("an instant");
        assert_eq!(at.plus(GoDuration::secs(60)).to_string(), "2026-11-20T22:15:11.160095564Z");
        assert_eq!(at.plus(GoDuration::secs(60)).since(at), GoDuration::secs(60));
        assert_eq!(at.since(at.plus(GoDuration::millis(5))), GoDuration::millis(-5));
        assert!(at.plus(GoDuration(i64::MAX)) > at && Timestamp::default() < at);
        assert_eq!("2026-11-20T23:14:11.160095564+01:00".parse::<Timestamp>().expect("an instant"), at);
        assert!("yesterday".parse::<Timestamp>().is_err());
        for time in [at, Timestamp::default()] {
            let bytes = msgpack::to_vec(&time).expect("encodes");
            assert_eq!(bytes.len(), 16);
            assert_eq!(msgpack::from_slice::<Timestamp>(&bytes).expect("decodes"), time);
            let json = serde_json::to_string(&time).expect("encodes");
            assert_eq!(serde_json::from_str::<Timestamp>(&json).expect("decodes"), time);
        }
        assert_eq!(serde_json::to_string(&Timestamp::default()).expect("encodes"), "\"0001-01-01T00:00:00Z\"");
        assert!(Timestamp::default().is_zero());
        assert_eq!(Timestamp::from_unix(1_796_000_000).to_string(), "2026-11-30T00:53:20Z");
        assert_eq!(Timestamp::from_unix(i64::MAX).to_string(), "9999-12-31T23:59:59Z");
        assert!(Timestamp::from_unix(i64::MIN).is_zero());
    }
}
