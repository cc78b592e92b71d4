//! The response type of handlers, response bodies, and gzip compression.

use crate::json::{self, Style};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::Stream;
use hyper::StatusCode;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::HeaderValue;
use serde::Serialize;
use std::convert::Infallible;
use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll};
use tribune_types::Result;

/// Content type of JSON.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Content type of error messages.
pub const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
/// Content type of raw values and short strings.
pub const PLAIN: HeaderValue = HeaderValue::from_static("text/plain");
/// Content type of web pages.
pub const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// Minimum body size in bytes that is worth compressing.
pub const MIN_GZIP_BYTES: usize = 1400;

/// A stream of body chunks.
pub type ChunkStream = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

/// A response body.
pub enum Payload {
    /// A complete body.
    Whole(Bytes),
    /// A streamed body. Each chunk is flushed as it arrives.
    Stream(ChunkStream),
}

impl Body for Payload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.get_mut() {
            Payload::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Payload::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Payload::Stream(chunks) => {
                chunks.as_mut().poll_next(cx).map(|chunk| chunk.map(|data| Ok(Frame::data(data))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Payload::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Payload::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Payload::Stream(_) => SizeHint::default(),
        }
    }
}

/// A handler's response, without the headers common to all endpoints.
pub struct ApiResponse {
    /// The status code.
    pub status: StatusCode,
    /// The content type, or `None` if there is no body.
    pub content_type: Option<HeaderValue>,
    /// The body.
    pub payload: Payload,
    /// Whether the body is already compressed.
    pub gzipped: bool,
}

impl ApiResponse {
    /// Returns 200 with an empty body and the JSON content type.
    pub fn empty_ok() -> ApiResponse {
        ApiResponse {
            status: StatusCode::OK,
            content_type: Some(JSON),
            payload: Payload::Whole(Bytes::new()),
            gzipped: false,
        }
    }

    /// Returns a response with no body or content type.
    pub fn empty(status: StatusCode) -> ApiResponse {
        ApiResponse { status, content_type: None, payload: Payload::Whole(Bytes::new()), gzipped: false }
    }

    /// Returns 200 with an already encoded JSON body.
    pub fn encoded(body: Bytes) -> ApiResponse {
        ApiResponse { status: StatusCode::OK, content_type: Some(JSON), payload: Payload::Whole(body), gzipped: false }
    }

    /// Returns 200 with `value` encoded as JSON.
    ///
    /// # Errors
    /// Returns the same errors as [`json::to_bytes`].
    pub fn json<T: Serialize + ?Sized>(value: &T, style: Style) -> Result<ApiResponse> {
        json::to_bytes(value, style).map(ApiResponse::encoded)
    }

    /// Returns a plain-text response.
    pub fn text(status: StatusCode, text: impl Into<String>) -> ApiResponse {
        let payload = Payload::Whole(Bytes::from(text.into()));
        ApiResponse { status, content_type: Some(TEXT), payload, gzipped: false }
    }

    /// Returns 200 with a streamed body.
    pub fn stream(content_type: HeaderValue, chunks: ChunkStream) -> ApiResponse {
        ApiResponse {
            status: StatusCode::OK,
            content_type: Some(content_type),
            payload: Payload::Stream(chunks),
            gzipped: false,
        }
    }

    /// Replaces the status code.
    pub fn with_status(mut self, status: StatusCode) -> ApiResponse {
        self.status = status;
        self
    }
}

/// Compresses a whole body.
pub fn gzip(body: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    encoder.write_all(body).expect("writing to a Vec cannot fail");
    Bytes::from(encoder.finish().expect("writing to a Vec cannot fail"))
}

/// Returns whether a body starts with the gzip magic bytes, which JSON never does.
pub fn is_gzip(body: &[u8]) -> bool {
    body.starts_with(&[0x1f, 0x8b])
}

/// Compresses a stream, flushing after each chunk so that it can be decoded immediately.
pub fn gzip_stream(chunks: ChunkStream) -> ChunkStream {
    use futures::StreamExt;
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    Box::pin(futures::stream::unfold((chunks, Some(encoder)), |(mut chunks, encoder)| async move {
        let mut encoder = encoder?;
        match chunks.next().await {
            Some(chunk) => {
                encoder.write_all(&chunk).and_then(|()| encoder.flush()).expect("writing to a Vec cannot fail");
                let data = Bytes::from(std::mem::take(encoder.get_mut()));
                Some((data, (chunks, Some(encoder))))
            }
            None => Some((Bytes::from(encoder.finish().expect("writing to a Vec cannot fail")), (chunks, None))),
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;
    use std::io::Read;

    fn unzip(bytes: &[u8]) -> Vec<u8> {
        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(bytes).read_to_end(&mut plain).expect("gzip");
        plain
    }

    #[test]
    fn a_compressed_body_is_recognised_and_reads_back() {
        let body = b"[1,2,3]".repeat(400);
        let packed = gzip(&body);
        assert!(is_gzip(&packed) && !is_gzip(&body));
        assert_eq!(unzip(&packed), body);
    }

    #[tokio::test]
    async fn compressed_stream_flushes_every_chunk() {
        let chunks: ChunkStream = Box::pin(futures::stream::iter([Bytes::from("one\n"), Bytes::from("two\n")]));
        let packed: Vec<Bytes> = gzip_stream(chunks).collect().await;
        assert_eq!(packed.len(), 3);
        assert_eq!(unzip(&packed.concat()), b"one\ntwo\n");
    }
}
