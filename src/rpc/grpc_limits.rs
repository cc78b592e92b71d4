//! Limits that every gRPC listener puts on its input: deadlines, request size, and the number of
//! protobuf values.

use bytes::{Buf, Bytes};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Incoming;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use std::io::{self, Cursor};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::timeout;
use tonic::Status;

/// Time for the HTTP/2 preface of a connection, and for the first message of a call.
pub const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum request of a method that takes one message. The largest legitimate one is a login with a
/// bearer token of 128 KiB.
pub const MAX_REQUEST_BYTES: usize = 256 << 10;

/// Length of the HTTP/2 client preface (RFC 9113, section 3.4).
const PREFACE_BYTES: usize = 24;

/// Length of the compression flag and the message length in front of a gRPC message.
const FRAME_HEADER_BYTES: usize = 5;

/// Maximum message of a status. It is sent as a header, and clients close the connection when
/// headers are too long.
const MAX_STATUS_BYTES: usize = 2048;

/// Truncates an error message, which may quote the request, for use in a status.
pub fn status_message(message: &str) -> &str {
    let end = (0..=MAX_STATUS_BYTES).rev().find(|end| message.is_char_boundary(*end));
    &message[..end.unwrap_or(0)]
}

/// Waits for the HTTP/2 client preface and returns the stream with the preface still unread. hyper
/// has no deadline for it, and starts its keepalive pings only afterwards.
///
/// # Errors
/// Returns an error if the connection ends or [`FIRST_BYTES_TIMEOUT`] expires.
pub async fn await_preface<S>(mut stream: S) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send + 'static>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut preface = [0; PREFACE_BYTES];
    timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut preface)).await??;
    let (reader, writer) = tokio::io::split(stream);
    Ok(tokio::io::join(AsyncReadExt::chain(Cursor::new(preface), reader), writer))
}

/// Runs `read`, which receives the first message of a call, within [`FIRST_BYTES_TIMEOUT`].
///
/// # Errors
/// Returns `DEADLINE_EXCEEDED` on timeout, or the error of `read`.
pub async fn first_message<T>(read: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let read = timeout(FIRST_BYTES_TIMEOUT, read).await;
    read.map_err(|_| Status::deadline_exceeded("the request did not arrive in time"))?
}

/// Buffers the body of a call that takes one message.
///
/// # Errors
/// Returns an error if the message is longer than `max_bytes`, arrives too slowly, or is truncated.
pub async fn read_request(request: Request<Incoming>, max_bytes: usize) -> Result<Request<Full<Bytes>>, Status> {
    let (head, mut incoming) = request.into_parts();
    let body = first_message(async move {
        let mut body = Vec::new();
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|error| Status::cancelled(error.to_string()))?;
            let Some(data) = frame.data_ref() else { continue };
            if body.len() + data.len() > FRAME_HEADER_BYTES + max_bytes {
                return Err(Status::resource_exhausted(format!("the request is longer than {max_bytes} bytes")));
            }
            body.extend_from_slice(data);
        }
        Ok(body)
    });
    Ok(Request::from_parts(head, Full::from(body.await?)))
}

/// A limit on the number of values in a protobuf message. An empty element takes two bytes on the
/// wire and tens of bytes in memory, so a limit in bytes is not enough.
#[derive(Clone, Copy, Debug)]
pub struct ValueLimit {
    /// Maximum number of fields, where each element of a list or map counts as one.
    pub max_values: usize,
    /// Path of field numbers to a nested message that has lists or maps. Fields are also counted at
    /// each step of it.
    pub nested: &'static [u32],
}

impl ValueLimit {
    /// For requests that have lists and maps only at the top level.
    pub const DEFAULT: ValueLimit = ValueLimit { max_values: 4096, nested: &[] };

    /// Counts the values of a message without allocating, then decodes it.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` for too many values and `INVALID_ARGUMENT` for a malformed
    /// message.
    pub fn decode<M: Message + Default>(self, message: &[u8]) -> Result<M, Status> {
        self.count(message, self.nested, &mut 0)?;
        M::decode(message).map_err(malformed)
    }

    fn count(self, mut message: &[u8], nested: &[u32], values: &mut usize) -> Result<(), Status> {
        while message.has_remaining() {
            *values += 1;
            if *values > self.max_values {
                let max = self.max_values;
                return Err(Status::resource_exhausted(format!("the request has more than {max} values")));
            }
            let (number, wire_type) = decode_key(&mut message).map_err(malformed)?;
            let length = match wire_type {
                WireType::Varint => decode_varint(&mut message).map(|_| 0).map_err(malformed)?,
                WireType::SixtyFourBit => 8,
                WireType::ThirtyTwoBit => 4,
                WireType::LengthDelimited => decode_varint(&mut message).map_err(malformed)?,
                WireType::StartGroup | WireType::EndGroup => 0,
            };
            let split = usize::try_from(length).ok().and_then(|length| message.split_at_checked(length));
            let (value, rest) = split.ok_or_else(|| malformed("a field is longer than its message"))?;
            if wire_type == WireType::LengthDelimited
                && let Some(deeper) = nested.strip_prefix(&[number])
            {
                self.count(value, deeper, values)?;
            }
            message = rest;
        }
        Ok(())
    }
}

fn malformed(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[test]
    fn protobuf_values_are_counted_before_decoding() {
        let limit = ValueLimit { max_values: 3, nested: &[1] };
        let cases: [(&[u8], Option<Code>); 6] = [
            (&[0x1a, 0, 0x1a, 0, 0x1a, 0], None),
            (&[0x1a, 0, 0x1a, 0, 0x1a, 0, 0x1a, 0], Some(Code::ResourceExhausted)),
            (&[0x0a, 6, 0x1a, 0, 0x1a, 0, 0x1a, 0], Some(Code::ResourceExhausted)),
            // a string that looks like a message
            (&[0x12, 6, 0x1a, 0, 0x1a, 0, 0x1a, 0], None),
            // prost would decode the inner field before it notices that it overruns the outer one
            (&[0x0a, 2, 0x1a, 2, 0x1a, 0], Some(Code::InvalidArgument)),
            (&[0xff], Some(Code::InvalidArgument)),
        ];
        for (message, expected) in cases {
            assert_eq!(limit.decode::<()>(message).err().map(|status| status.code()), expected, "{message:?}");
        }
    }
}
