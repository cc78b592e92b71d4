//! Request bodies: streamed to the upstream, and buffered when a retry may need to replay them.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Maximum size of a body that is buffered for retries. Larger bodies are sent only once.
const MAX_REPLAY_BYTES: usize = 64 << 10;

/// A boxed error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A request body that yields one [`Outgoing`] body per attempt.
pub enum Source {
    /// An empty body.
    Empty,
    /// A body that is streamed once.
    Once(Option<Incoming>),
    /// A body that can be replayed as long as everything read so far is buffered.
    Buffered(Arc<Mutex<ReplayBuffer>>),
}

impl Source {
    /// Wraps an incoming body. It is buffered if `replayable` is set.
    pub fn new(body: Incoming, replayable: bool) -> Source {
        match (body.is_end_stream(), replayable) {
            (true, _) => Source::Empty,
            (false, false) => Source::Once(Some(body)),
            (false, true) => {
                Source::Buffered(Arc::new(Mutex::new(ReplayBuffer { body, parts: Vec::new(), bytes: 0, attempt: 0 })))
            }
        }
    }

    /// Returns the body for the next attempt, or `None` if it cannot be replayed.
    pub fn take(&mut self) -> Option<Outgoing> {
        match self {
            Source::Empty => Some(Outgoing::Empty),
            Source::Once(body) => body.take().map(Outgoing::Once),
            Source::Buffered(buffer) => {
                let mut inner = buffer.lock();
                inner.attempt += 1;
                let attempt = inner.attempt;
                (inner.bytes <= MAX_REPLAY_BYTES).then(|| Outgoing::Buffered { body: buffer.clone(), next: 0, attempt })
            }
        }
    }

    /// Returns whether another attempt can get the body.
    pub fn can_repeat(&self) -> bool {
        match self {
            Source::Empty => true,
            Source::Once(body) => body.is_some(),
            Source::Buffered(buffer) => buffer.lock().bytes <= MAX_REPLAY_BYTES,
        }
    }

    /// Takes back a body of which nothing was sent.
    pub fn give_back(&mut self, body: Outgoing) {
        if let (Source::Once(slot), Outgoing::Once(body)) = (self, body) {
            *slot = Some(body);
        }
    }
}

/// A body that is buffered as it is read.
pub struct ReplayBuffer {
    body: Incoming,
    parts: Vec<Part>,
    /// Bytes read so far. Above [`MAX_REPLAY_BYTES`], the buffer is discarded.
    bytes: usize,
    /// Number of the attempt that may read.
    attempt: u32,
}

#[derive(Clone)]
enum Part {
    Data(Bytes),
    Trailers(HeaderMap),
    End,
}

impl Part {
    fn frame(self) -> Option<Frame<Bytes>> {
        match self {
            Part::Data(bytes) => Some(Frame::data(bytes)),
            Part::Trailers(trailers) => Some(Frame::trailers(trailers)),
            Part::End => None,
        }
    }
}

impl ReplayBuffer {
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Result<Part, BoxError>> {
        let part = match ready!(Pin::new(&mut self.body).poll_frame(cx)?) {
            None => Part::End,
            Some(frame) => match frame.into_data() {
                Ok(bytes) => Part::Data(bytes),
                Err(frame) => frame.into_trailers().map_or(Part::End, Part::Trailers),
            },
        };
        if let Part::Data(bytes) = &part {
            self.bytes = self.bytes.saturating_add(bytes.len());
        }
        if self.bytes <= MAX_REPLAY_BYTES {
            self.parts.push(part.clone());
        } else {
            self.parts = Vec::new();
        }
        Poll::Ready(Ok(part))
    }
}

/// The body of one attempt.
pub enum Outgoing {
    /// An empty body.
    Empty,
    /// A body that is streamed without buffering.
    Once(Incoming),
    /// Replays the buffered frames, then streams the rest.
    Buffered {
        /// Buffer shared by all attempts.
        body: Arc<Mutex<ReplayBuffer>>,
        /// Index of the next frame to send.
        next: usize,
        /// Number of this attempt.
        attempt: u32,
    },
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.get_mut() {
            Outgoing::Empty => Poll::Ready(None),
            Outgoing::Once(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Outgoing::Buffered { body, next, attempt } => {
                let mut buffer = body.lock();
                if buffer.attempt != *attempt {
                    return Poll::Ready(Some(Err("superseded by a retry".into())));
                }
                let part = match buffer.parts.get(*next) {
                    Some(part) => part.clone(),
                    None => ready!(buffer.poll_part(cx))?,
                };
                *next += 1;
                Poll::Ready(part.frame().map(Ok))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Outgoing::Empty => true,
            Outgoing::Once(body) => body.is_end_stream(),
            Outgoing::Buffered { .. } => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Outgoing::Empty => SizeHint::with_exact(0),
            Outgoing::Once(body) => body.size_hint(),
            Outgoing::Buffered { body, next: 0, .. } => {
                let buffer = body.lock();
                let (read, rest) = (buffer.bytes as u64, buffer.body.size_hint());
                rest.exact().map_or_else(SizeHint::default, |rest| SizeHint::with_exact(read + rest))
            }
            Outgoing::Buffered { .. } => SizeHint::default(),
        }
    }
}
