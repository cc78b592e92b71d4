//! Request bodies: streamed to the upstream, and buffered when a retry may need to replay them.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Maximum size of a body that is buffered for retries. Larger bodies are sent only once.
const KEPT: usize = 64 << 10;

/// A boxed error.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A request body that yields one [`Outgoing`] body per attempt.
pub enum Source {
    /// An empty body.
    Nothing,
    /// A body that is streamed once.
    Once(Option<Incoming>),
    /// A body that can be replayed as long as everything read so far is buffered.
    Kept(Arc<Mutex<Kept>>),
}

impl Source {
    /// Wraps an incoming body. It is buffered if `replayable` is set.
    pub fn new(body: Incoming, again: bool) -> Source {
        match (body.is_end_stream(), again) {
            (true, _) => Source::Nothing,
            (false, false) => Source::Once(Some(body)),
            (false, true) => Source::Kept(Arc::new(Mutex::new(Kept { body, parts: Vec::new(), bytes: 0, turn: 0 }))),
        }
    }

    /// Returns the body for the next attempt, or `None` if it cannot be replayed.
    pub fn take(&mut self) -> Option<Outgoing> {
        match self {
            Source::Nothing => Some(Outgoing::Nothing),
            Source::Once(body) => body.take().map(Outgoing::Once),
            Source::Kept(kept) => {
                let mut inner = kept.lock();
                inner.turn += 1;
                let turn = inner.turn;
                (inner.bytes <= KEPT).then(|| Outgoing::Kept { body: kept.clone(), next: 0, turn })
            }
        }
    }

    /// Returns whether another attempt can get the body.
    pub fn can_repeat(&self) -> bool {
        match self {
            Source::Nothing => true,
            Source::Once(body) => body.is_some(),
            Source::Kept(kept) => kept.lock().bytes <= KEPT,
        }
    }

    /// Takes back a body of which nothing was sent.
    pub fn give_back(&mut self, body: Outgoing) {
        if let (Source::Once(place), Outgoing::Once(body)) = (self, body) {
            *place = Some(body);
        }
    }
}

/// A body that is buffered as it is read.
pub struct Kept {
    body: Incoming,
    parts: Vec<Part>,
    /// Bytes read so far. Above [`MAX_REPLAY_BYTES`], the buffer is discarded.
    bytes: usize,
    /// Number of the attempt that may read.
    turn: u32,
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

impl Kept {
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Result<Part, Failure>> {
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
        if self.bytes <= KEPT {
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
    Nothing,
    /// A body that is streamed without buffering.
    Once(Incoming),
    /// Replays the buffered frames, then streams the rest.
    Kept {
        /// Buffer shared by all attempts.
        body: Arc<Mutex<Kept>>,
        /// Index of the next frame to send.
        next: usize,
        /// Number of this attempt.
        turn: u32,
    },
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        match self.get_mut() {
            Outgoing::Nothing => Poll::Ready(None),
            Outgoing::Once(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Outgoing::Kept { body, next, turn } => {
                let mut kept = body.lock();
                if kept.turn != *turn {
                    return Poll::Ready(Some(Err("superseded by a retry".into())));
                }
                let part = match kept.parts.get(*next) {
                    Some(part) => part.clone(),
                    None => ready!(kept.poll_part(cx))?,
                };
                *next += 1;
                Poll::Ready(part.frame().map(Ok))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Outgoing::Nothing => true,
            Outgoing::Once(body) => body.is_end_stream(),
            Outgoing::Kept { .. } => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Outgoing::Nothing => SizeHint::with_exact(0),
            Outgoing::Once(body) => body.size_hint(),
            Outgoing::Kept { body, next: 0, .. } => {
                let kept = body.lock();
                let (read, rest) = (kept.bytes as u64, kept.body.size_hint());
                rest.exact().map_or_else(SizeHint::default, |rest| SizeHint::with_exact(read + rest))
            }
            Outgoing::Kept { .. } => SizeHint::default(),
        }
    }
}
