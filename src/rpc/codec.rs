//! Codec for Go's net/rpc. A request or response is two consecutive msgpack values, header and
//! body, without a length prefix (`spec/rpc.md` 4).

use super::budget::Share;
use super::error::CallError;
use super::method::{Method, request_limit};
use super::service::CallOutcome;
use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout_at};
use tribune_codec::msgpack::{self, Bounds, MAX_DEPTH, Shape};
use tribune_telemetry::limits;

/// Maximum size of a request or response header, in bytes.
const HEADER_LIMIT: usize = 64 << 10;

/// Minimum buffer space reserved for each read.
const READ_CHUNK_BYTES: usize = 4 << 10;

/// A buffer that grew beyond this size is freed between messages.
const MAX_RETAINED_BYTES: usize = 16 << 10;

/// An empty msgpack map: the body of empty replies and of all error responses.
const EMPTY_BODY: &[u8] = &[0x80];

/// Header of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestHeader {
    /// Sequence number, echoed in the response.
    pub seq: u64,
    /// `Service.Method`.
    pub service_method: String,
}

/// Header of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResponseHeader {
    /// The error message; empty on success.
    pub error: String,
    /// Sequence number of the request.
    pub seq: u64,
    /// Method name of the request.
    pub service_method: String,
}

/// Writes a request header. The caller appends the body.
pub fn begin_request(out: &mut Vec<u8>, seq: u64, method: &str) -> Result<(), msgpack::Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Header<'a> {
        seq: u64,
        service_method: &'a str,
    }
    msgpack::append(out, &Header { seq, service_method: method })
}

/// Encodes a request, header and body.
///
/// # Errors
/// Returns an error if the request exceeds the server's size or nesting limit.
pub fn request<M: Method>(seq: u64, args: &M::Args) -> Result<Vec<u8>, CallError> {
    let mut out = Vec::with_capacity(512);
    begin_request(&mut out, seq, M::NAME).map_err(|error| CallError::TooLarge(error.0))?;
    add_body::<M>(&mut out, args)?;
    Ok(out)
}

/// Encodes only the body of a request, so that it can be reused across retries.
///
/// # Errors
/// Returns an error if the body exceeds the server's size or nesting limit.
pub fn body<M: Method>(args: &M::Args) -> Result<Bytes, CallError> {
    let mut out = Vec::with_capacity(512);
    add_body::<M>(&mut out, args)?;
    Ok(out.into())
}

fn add_body<M: Method>(out: &mut Vec<u8>, args: &M::Args) -> Result<(), CallError> {
    let bounds = Bounds { bytes: request_limit(M::NAME), ..Bounds::ANY };
    msgpack::append_within(bounds, out, args).map_err(|error| CallError::TooLarge(error.0))
}

/// Decodes a response body.
///
/// # Errors
/// Returns an error if the body is not a valid `R`.
pub fn reply<R: DeserializeOwned>(body: &[u8]) -> Result<R, CallError> {
    msgpack::from_slice(body).map_err(|error| CallError::Undecodable(error.to_string()))
}

/// Encodes a response, header and body.
pub fn response(request: &RequestHeader, outcome: &CallOutcome) -> Result<Vec<u8>, msgpack::Error> {
    let method = &request.service_method;
    let (error, body) = match outcome {
        CallOutcome::Reply(body) if body[..] == [0xc0] => (String::new(), EMPTY_BODY),
        CallOutcome::Reply(body) => (String::new(), &body[..]),
        CallOutcome::Failed(error) => (error.message.clone(), EMPTY_BODY),
        CallOutcome::Undecodable(text) => (text.clone(), EMPTY_BODY),
        CallOutcome::Unknown => (unknown_method_message(method), EMPTY_BODY),
    };
    let header = ResponseHeader { error, seq: request.seq, service_method: method.clone() };
    let mut out = Vec::with_capacity(64 + method.len() + header.error.len() + body.len());
    msgpack::append(&mut out, &header)?;
    out.extend_from_slice(body);
    Ok(out)
}

/// Returns net/rpc's error message for an unknown method.
fn unknown_method_message(method: &str) -> String {
    const SERVICES: [&str; 16] = [
        "ACL",
        "AutoConfig",
        "AutoEncrypt",
        "Catalog",
        "ConfigEntry",
        "ConnectCA",
        "Coordinate",
        "DiscoveryChain",
        "FederationState",
        "Health",
        "Internal",
        "KVS",
        "Operator",
        "PreparedQuery",
        "Session",
        "Status",
    ];
    let what = match method.split_once('.') {
        None => return format!("rpc: service/method request ill-formed: {method}"),
        Some((service, _)) if SERVICES.contains(&service) || service == "Intention" || service == "Txn" => "method",
        Some(_) => "service",
    };
    format!("rpc: can't find {what} {method}")
}

/// Base timeout for receiving one value. It is extended as bytes arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Each time this many bytes arrive, the timeout is extended by one second.
const MIN_BYTES_PER_SECOND: usize = 64 << 10;

/// Incrementally finds the end of a msgpack value without rescanning any byte.
#[derive(Default)]
struct Scanner {
    pos: usize,
    /// Values still to come in each open container, the innermost last.
    open: Vec<u64>,
    started: bool,
    /// Bytes of a string still to come.
    skip: u64,
}

impl Scanner {
    /// Returns the declared end offset of the string being read.
    fn declared_end(&self) -> usize {
        self.pos.saturating_add(usize::try_from(self.skip).unwrap_or(usize::MAX))
    }

    /// Returns the length of the value once `bytes` contains all of it. `bytes` may only grow
    /// between calls.
    fn scan(&mut self, bytes: &[u8]) -> Result<Option<usize>, msgpack::Error> {
        loop {
            let available = (bytes.len() - self.pos) as u64;
            let skipped = self.skip.min(available);
            self.skip -= skipped;
            self.pos += skipped as usize;
            while self.skip == 0 && self.open.last() == Some(&0) {
                self.open.pop();
            }
            if self.skip > 0 {
                return Ok(None);
            }
            if self.started && self.open.is_empty() {
                return Ok(Some(self.pos));
            }
            let Some(marker) = bytes.get(self.pos) else { return Ok(None) };
            let shape = Shape::for_marker(*marker);
            let head = 1 + usize::from(shape.length_bytes);
            let Some(length) = bytes.get(self.pos + 1..self.pos + head) else { return Ok(None) };
            let count = match shape.length_bytes {
                0 => shape.fixed,
                _ => length.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
            };
            self.pos += head;
            self.started = true;
            if let Some(left) = self.open.last_mut() {
                *left -= 1;
            }
            if !shape.container {
                self.skip = count + shape.extra;
            } else if self.open.len() >= MAX_DEPTH {
                limits::RPC_REQUEST_DEPTH.exceeded();
                return Err(msgpack::Error(format!("nested deeper than {MAX_DEPTH}")));
            } else {
                self.open.push(count * shape.per_element);
            }
        }
    }
}

/// Reads complete msgpack values from a stream and buffers any trailing bytes.
#[derive(Default)]
pub struct ValueReader {
    buffer: BytesMut,
    /// Memory reservation for an untrusted peer. If set, values must also arrive at a minimum rate.
    share: Option<Share>,
    read_timeout: Duration,
}

impl ValueReader {
    /// Creates a reader for an untrusted peer, limited by a budget.
    pub fn with_budget(share: Share) -> ValueReader {
        ValueReader { buffer: BytesMut::new(), share: Some(share), read_timeout: READ_TIMEOUT }
    }

    /// Charges `bytes` of a response to the budget until the next request is read.
    ///
    /// # Errors
    /// Returns `InvalidData` if the budget is exhausted.
    pub fn charge_response(&mut self, bytes: usize) -> io::Result<()> {
        let fits = self.share.as_mut().is_none_or(|share| share.grow(bytes));
        if fits { Ok(()) } else { Err(over_budget()) }
    }

    /// Reads the next value's bytes. Returns `None` if the stream ends before its first byte.
    ///
    /// # Errors
    /// Returns the stream's I/O error, `InvalidData` if the value is nested too deeply or longer
    /// than `limit`, or `UnexpectedEof` if the stream ends inside a value.
    pub async fn value<R: AsyncRead + Unpin>(&mut self, stream: &mut R, limit: usize) -> io::Result<Option<Bytes>> {
        let mut scanner = Scanner::default();
        let mut started = (!self.buffer.is_empty()).then(Instant::now);
        loop {
            let end = scanner.scan(&self.buffer).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            // Reject a string by its declared length, before it arrives.
            if end.unwrap_or_else(|| self.buffer.len().max(scanner.declared_end())) > limit {
                limits::RPC_REQUEST_BYTES.exceeded();
                return Err(io::Error::new(ErrorKind::InvalidData, format!("message exceeds {limit} bytes")));
            }
            if let Some(end) = end {
                return Ok(Some(self.buffer.split_to(end).freeze()));
            }
            self.buffer.reserve(READ_CHUNK_BYTES);
            let read = match (&self.share, started) {
                (Some(_), Some(started)) => {
                    let deadline = started
                        + self.read_timeout
                        + Duration::from_secs((self.buffer.len() / MIN_BYTES_PER_SECOND) as u64);
                    timeout_at(deadline, stream.read_buf(&mut self.buffer)).await.map_err(|_| too_slow())?
                }
                _ => stream.read_buf(&mut self.buffer).await,
            };
            if read? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(ErrorKind::UnexpectedEof.into()) };
            }
            started.get_or_insert_with(Instant::now);
            if let Some(share) = &mut self.share
                && !share.resize(self.buffer.len())
            {
                return Err(over_budget());
            }
        }
    }

    /// Reads the next request's header and body. `limit` returns the maximum body size for a
    /// method.
    ///
    /// # Errors
    /// Returns the errors of [`ValueReader::value`], or `InvalidData` if the header is malformed.
    pub async fn request<R: AsyncRead + Unpin>(
        &mut self,
        stream: &mut R,
        limit: impl Fn(&str) -> usize,
    ) -> io::Result<Option<(RequestHeader, Bytes)>> {
        self.shrink();
        let Some(header) = self.value(stream, HEADER_LIMIT).await? else { return Ok(None) };
        let header: RequestHeader = decode_header(&header)?;
        let body = self.value(stream, limit(&header.service_method)).await?.ok_or(ErrorKind::UnexpectedEof)?;
        Ok(Some((header, body)))
    }

    /// Reads the next response's header and body.
    ///
    /// # Errors
    /// Returns the errors of [`ValueReader::value`], or `InvalidData` if the header is malformed.
    pub async fn response<R: AsyncRead + Unpin>(
        &mut self,
        stream: &mut R,
        limit: usize,
    ) -> io::Result<(ResponseHeader, Bytes)> {
        let header = self.value(stream, HEADER_LIMIT).await?.ok_or(ErrorKind::UnexpectedEof)?;
        let header = decode_header(&header)?;
        let body = self.value(stream, limit).await?.ok_or(ErrorKind::UnexpectedEof)?;
        Ok((header, body))
    }

    /// Returns the buffered bytes that follow the last value.
    pub fn into_remaining(self) -> BytesMut {
        self.buffer
    }

    /// Returns whether no bytes are buffered after the last value.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    fn shrink(&mut self) {
        if self.buffer.is_empty() && self.buffer.capacity() > MAX_RETAINED_BYTES {
            self.buffer = BytesMut::new();
        }
        if let Some(share) = &mut self.share {
            // Shrinking a reservation always succeeds.
            share.resize(self.buffer.len());
        }
    }
}

fn over_budget() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "session exceeded its memory budget for requests and responses")
}

fn too_slow() -> io::Error {
    limits::RPC_REQUEST_TIME.exceeded();
    io::Error::new(ErrorKind::InvalidData, "the request did not arrive in time")
}

fn decode_header<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> io::Result<T> {
    if !matches!(bytes.first(), Some(0x80..=0x8f | 0xde | 0xdf)) {
        return Err(io::Error::new(ErrorKind::InvalidData, "header is not a map"));
    }
    msgpack::from_slice(bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::super::budget::{Budget, EXEMPT_BYTES};
    use super::*;
    use tokio::io::{AsyncWriteExt, duplex};

    fn reader(limit: usize) -> ValueReader {
        ValueReader::with_budget(Share::new(&Budget::for_port(limit)))
    }

    #[tokio::test]
    async fn reader_stays_within_its_budget() {
        let text = |len: usize| [&[0xdb][..], &(len as u32).to_be_bytes(), &vec![b'x'; len]].concat();
        let mut reader = reader(4 * EXEMPT_BYTES);
        for len in [10, 3 * EXEMPT_BYTES, 3 * EXEMPT_BYTES] {
            let bytes = [&[0x80][..], &text(len)].concat();
            let (_, body) = reader.request(&mut &bytes[..], |_| 1 << 30).await.expect("it fits").expect("a request");
            assert_eq!(body.len(), len + 5, "completed requests release their reservation");
        }
        assert!(reader.charge_response(2 * EXEMPT_BYTES).is_err(), "the response counts in addition to the request");
        let bytes = [&[0x80][..], &text(5 * EXEMPT_BYTES)].concat();
        let error = reader.request(&mut &bytes[..], |_| 1 << 30).await.expect_err("too much");
        assert_eq!(error.to_string(), "session exceeded its memory budget for requests and responses");
    }

    #[tokio::test]
    async fn a_request_must_arrive_in_time() {
        let (mut local, mut remote) = duplex(100);
        let mut reader = ValueReader { read_timeout: Duration::from_millis(300), ..reader(1 << 20) };
        let idle = tokio::time::timeout(Duration::from_millis(400), reader.value(&mut local, 100)).await;
        assert!(idle.is_err(), "there is no deadline before the first byte");
        let slow = tokio::spawn(async move {
            for byte in [0x93, 1, 2].into_iter().chain(std::iter::repeat(0x91)) {
                if remote.write_all(&[byte]).await.is_err() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let error = reader.value(&mut local, 100).await.expect_err("too slow");
        assert_eq!(error.to_string(), "the request did not arrive in time");
        slow.abort();
    }
}
