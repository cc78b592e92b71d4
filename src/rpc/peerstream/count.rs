//! Counts the values in an encoded resource before it is decoded. An empty protobuf message takes
//! two bytes on the wire and up to two kilobytes in memory, so the message size limit does not
//! bound the memory.

use prost::encoding::decode_varint;
use std::fmt;

/// Maximum number of instances of one service.
const MAX_INSTANCES: usize = 10_000;

/// Maximum number of health checks of one service. Consul exports one per instance.
const MAX_CHECKS: usize = 2 * MAX_INSTANCES;

/// Maximum number of fields in one instance, or in a resource that is not a service.
const MAX_FIELDS: usize = 1 << 15;

/// Maximum number of fields in all instances of one service.
const MAX_SERVICE_FIELDS: usize = 1 << 19;

/// Why an encoded resource is not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountError {
    /// The input is not a protobuf message.
    Malformed,
    /// The resource has more than this many of the named values.
    TooMany(usize, &'static str),
}

impl fmt::Display for CountError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CountError::Malformed => f.write_str("failed to decode resource: invalid protobuf message"),
            CountError::TooMany(limit, what) => write!(f, "resource has more than {limit} {what}"),
        }
    }
}

impl std::error::Error for CountError {}

/// The messages of an instance that contain repeated fields.
#[derive(Clone, Copy)]
enum Part {
    Instance,
    Service,
    Connect,
    Proxy,
    Check,
    /// A message without repeated fields in its nested messages.
    Flat,
}

/// Calls `visit` with the tag of each field, and with its content if it is length-delimited.
fn fields<'a>(
    mut bytes: &'a [u8],
    mut visit: impl FnMut(u64, &'a [u8]) -> Result<(), CountError>,
) -> Result<(), CountError> {
    let varint = |bytes: &mut &[u8]| decode_varint(bytes).map_err(|_| CountError::Malformed);
    while !bytes.is_empty() {
        let key = varint(&mut bytes)?;
        let length = match key & 7 {
            0 => varint(&mut bytes).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(varint(&mut bytes)?).map_err(|_| CountError::Malformed)?,
            5 => 4,
            _ => return Err(CountError::Malformed),
        };
        let (content, rest) = bytes.split_at_checked(length).ok_or(CountError::Malformed)?;
        bytes = rest;
        visit(key >> 3, if key & 7 == 2 { content } else { &[] })?;
    }
    Ok(())
}

fn check_limit(count: usize, limit: usize, what: &'static str) -> Result<(), CountError> {
    if count > limit { Err(CountError::TooMany(limit, what)) } else { Ok(()) }
}

#[derive(Default)]
struct Counts {
    fields: usize,
    checks: usize,
}

impl Counts {
    fn add(&mut self, bytes: &[u8], part: Part) -> Result<(), CountError> {
        fields(bytes, |tag, content| {
            self.fields += 1;
            match (part, tag) {
                (Part::Instance, 1) | (Part::Connect, 4) => self.add(content, Part::Flat)?,
                (Part::Instance, 2) => self.add(content, Part::Service)?,
                (Part::Instance, 3) => {
                    self.checks += 1;
                    self.add(content, Part::Check)?;
                }
                (Part::Service, 11) => self.add(content, Part::Proxy)?,
                (Part::Service, 12) => self.add(content, Part::Connect)?,
                // Proxy settings and check definitions nest freely and are not imported: assume the
                // worst case.
                (Part::Proxy, 5..) | (Part::Check, 10) => self.fields += content.len() / 2,
                _ => {}
            }
            check_limit(self.fields, MAX_FIELDS, "fields in one message")
        })
    }
}

/// Checks a list of strings or a trust bundle.
pub fn check_flat(bytes: &[u8]) -> Result<(), CountError> {
    Counts::default().add(bytes, Part::Flat)
}

/// Checks an `ExportedService` and returns its encoded instances.
pub fn instances(bytes: &[u8]) -> Result<Vec<&[u8]>, CountError> {
    let (mut instances, mut total) = (Vec::new(), Counts::default());
    fields(bytes, |tag, content| {
        if tag != 1 {
            return Ok(());
        }
        let mut counts = Counts::default();
        counts.add(content, Part::Instance)?;
        total.fields += counts.fields;
        total.checks += counts.checks;
        instances.push(content);
        check_limit(instances.len(), MAX_INSTANCES, "instances")?;
        check_limit(total.checks, MAX_CHECKS, "health checks")?;
        check_limit(total.fields, MAX_SERVICE_FIELDS, "fields")
    })?;
    Ok(instances)
}
