//! The yamux session state machine, without I/O: streams, flow control windows and the outgoing
//! frame queue.

use super::frame::{ACK, FIN, FrameKind, HEADER_BYTES, Header, RST, SYN};
use super::{CloseReason, Limits, WINDOW};
use crate::budget::Share;
use bytes::{Buf, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};
use tribune_telemetry::limits as exceeded;

/// Queued frame bytes at which stream writers block.
const SOFT_QUEUE_BYTES: usize = 256 << 10;

/// Hard limit on queued frame bytes. A peer reaches it by sending requests without reading.
const MAX_QUEUE_BYTES: usize = 4 << 20;

/// Maximum payload of an outgoing frame, so that streams interleave fairly.
const MAX_FRAME_BYTES: usize = 32 << 10;

/// A receive buffer that grew beyond this size is freed once it is empty.
const MAX_RETAINED_READ_BYTES: usize = 16 << 10;

/// One stream.
#[derive(Default)]
pub struct Slot {
    received: BytesMut,
    /// Bytes the peer may still send.
    receive_window: u32,
    /// Bytes read since the last window update.
    consumed: u32,
    /// Bytes we may still send.
    send_window: u32,
    /// We opened the stream and the peer has not acknowledged it yet.
    unacked: bool,
    /// The peer sent FIN.
    fin_received: bool,
    /// We sent FIN.
    fin_sent: bool,
    /// The peer sent RST.
    reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    watcher: Option<Waker>,
}

impl Slot {
    fn new(unacked: bool) -> Slot {
        Slot { receive_window: WINDOW, send_window: WINDOW, unacked, ..Slot::default() }
    }

    fn wake_all(&mut self) {
        [self.reader.take(), self.writer.take(), self.watcher.take()].into_iter().flatten().for_each(Waker::wake);
    }
}

/// The state of one side.
pub struct State {
    limits: Limits,
    streams: BTreeMap<u32, Slot>,
    /// This session's share of the port's stream budget.
    pub stream_share: Option<Share>,
    /// Id of the next stream that we open.
    next_id: u32,
    /// Number of outgoing streams that the peer has not acknowledged.
    unacked: usize,
    /// Incoming streams that have not been accepted yet.
    incoming: VecDeque<u32>,
    /// Encoded frames.
    out: BytesMut,
    /// Writers of streams that wait until `out` is shorter.
    waiting: Vec<Waker>,
    /// Unread bytes across all streams.
    unread: usize,
    /// The connection is not read until [`Limits::unread`] is met again.
    paused: bool,
    /// Stream ID and remaining length of the payload being received.
    payload: (u32, usize),
    /// The peer sent `GoAway`.
    go_away_received: bool,
    /// Value of the last ping response, plus one.
    pub pongs: u32,
    /// Why the session ended, if it has.
    pub ended: Option<CloseReason>,
}

/// The events caused by a batch of frames, used to wake waiters.
#[derive(Clone, Copy, Default)]
pub struct SessionEvents {
    /// Incoming streams are waiting to be accepted.
    pub incoming: bool,
    /// An outgoing stream was acknowledged.
    pub acked: bool,
    /// A ping response arrived.
    pub pong: bool,
}

impl State {
    pub fn new(client: bool, limits: Limits) -> State {
        State {
            limits,
            streams: BTreeMap::new(),
            stream_share: None,
            next_id: if client { 1 } else { 2 },
            unacked: 0,
            incoming: VecDeque::new(),
            out: BytesMut::new(),
            waiting: Vec::new(),
            unread: 0,
            paused: false,
            payload: (0, 0),
            go_away_received: false,
            pongs: 0,
            ended: None,
        }
    }

    /// Appends a frame without payload.
    pub fn queue(&mut self, kind: FrameKind, flags: u16, stream: u32, length: u32) {
        self.out.extend_from_slice(&Header { kind, flags, stream, length }.encode());
    }

    /// Moves the queued frames to `into`, which must be empty.
    pub fn take_out(&mut self, into: &mut BytesMut) {
        std::mem::swap(&mut self.out, into);
        self.waiting.drain(..).for_each(Waker::wake);
    }

    pub fn has_out(&self) -> bool {
        !self.out.is_empty()
    }

    /// Processes all frames in `input`. An incomplete header is left there.
    pub fn receive(&mut self, input: &mut BytesMut) -> Result<SessionEvents, CloseReason> {
        let mut events = SessionEvents::default();
        loop {
            if self.payload.1 > 0 {
                if input.is_empty() {
                    break;
                }
                let len = self.payload.1.min(input.len());
                self.deliver(self.payload.0, &input[..len]);
                input.advance(len);
                self.payload.1 -= len;
                continue;
            }
            let Some(bytes) = input.first_chunk::<HEADER_BYTES>() else { break };
            let header = Header::decode(bytes).ok_or(CloseReason::ProtocolError)?;
            input.advance(HEADER_BYTES);
            match header.kind {
                FrameKind::Data | FrameKind::Window => self.stream_frame(header, &mut events)?,
                FrameKind::Ping if header.flags & SYN != 0 => self.queue(FrameKind::Ping, ACK, 0, header.length),
                FrameKind::Ping => {
                    self.pongs = header.length.wrapping_add(1);
                    events.pong = true;
                }
                FrameKind::GoAway => self.go_away_received = true,
            }
        }
        if self.out.len() > MAX_QUEUE_BYTES {
            exceeded::RPC_SESSION_BYTES.exceeded();
            return Err(CloseReason::WriteTimeout);
        }
        Ok(events)
    }

    fn deliver(&mut self, id: u32, payload: &[u8]) {
        let Some(slot) = self.streams.get_mut(&id) else { return };
        slot.received.extend_from_slice(payload);
        self.unread += payload.len();
        if let Some(reader) = slot.reader.take() {
            reader.wake();
        }
    }

    /// Returns whether reading from the connection must pause because too much data is unread.
    pub fn should_pause(&mut self) -> bool {
        let full = self.unread > self.limits.unread && self.ended.is_none();
        if full && !self.paused {
            exceeded::RPC_SESSION_BYTES.exceeded();
        }
        self.paused = full;
        full
    }

    /// Returns `true` once when a paused connection may be read again.
    pub fn should_resume(&mut self) -> bool {
        let can_resume = self.paused && (self.unread <= self.limits.unread || self.ended.is_some());
        self.paused &= !can_resume;
        can_resume
    }

    fn stream_frame(&mut self, header: Header, events: &mut SessionEvents) -> Result<(), CloseReason> {
        let Header { kind, flags, stream: id, length } = header;
        if flags & SYN != 0 {
            self.opened_by_peer(id)?;
            events.incoming = true;
        }
        if kind == FrameKind::Data {
            self.payload = (id, length as usize);
        }
        let Some(slot) = self.streams.get_mut(&id) else { return Ok(()) };
        if flags & ACK != 0 && slot.unacked {
            slot.unacked = false;
            self.unacked -= 1;
            events.acked = true;
        }
        match kind {
            FrameKind::Data => {
                slot.receive_window = slot.receive_window.checked_sub(length).ok_or(CloseReason::ProtocolError)?
            }
            _ => {
                slot.send_window = slot.send_window.saturating_add(length);
                if length > 0
                    && let Some(writer) = slot.writer.take()
                {
                    writer.wake();
                }
            }
        }
        slot.fin_received |= flags & FIN != 0;
        slot.reset |= flags & RST != 0;
        if flags & (FIN | RST) != 0 {
            if slot.unacked {
                slot.unacked = false;
                self.unacked -= 1;
                events.acked = true;
            }
            slot.wake_all();
        }
        Ok(())
    }

    fn opened_by_peer(&mut self, id: u32) -> Result<(), CloseReason> {
        if id == 0 || id % 2 == self.next_id % 2 || self.streams.contains_key(&id) {
            return Err(CloseReason::ProtocolError);
        }
        let full = self.incoming.len() >= self.limits.backlog || self.streams.len() >= self.limits.streams;
        if full {
            exceeded::RPC_SESSION_STREAMS.exceeded();
        }
        if full || !self.reserve_stream() {
            self.queue(FrameKind::Window, RST, id, 0);
            return Ok(());
        }
        self.streams.insert(id, Slot::new(false));
        self.incoming.push_back(id);
        Ok(())
    }

    /// Reserves one more incoming stream in the port's budget.
    fn reserve_stream(&mut self) -> bool {
        let needed = self.streams.len() + 1;
        self.stream_share.as_mut().is_none_or(|stream_share| stream_share.resize(needed))
    }

    /// Opens a stream. Returns `None` while too many streams are unacknowledged.
    pub fn open(&mut self) -> Result<Option<u32>, CloseReason> {
        if let Some(ended) = self.ended {
            return Err(ended);
        }
        if self.go_away_received || self.next_id > u32::MAX - 2 {
            return Err(CloseReason::Exhausted);
        }
        if self.unacked >= self.limits.backlog {
            return Ok(None);
        }
        let id = self.next_id;
        self.next_id += 2;
        self.unacked += 1;
        self.streams.insert(id, Slot::new(true));
        self.queue(FrameKind::Window, SYN, id, 0);
        Ok(Some(id))
    }

    /// Accepts an incoming stream.
    pub fn accept(&mut self) -> Option<u32> {
        let id = self.incoming.pop_front()?;
        self.queue(FrameKind::Window, ACK, id, 0);
        Some(id)
    }

    /// Removes a stream whose handle was dropped; later frames for it are discarded. Returns
    /// whether it was unacknowledged.
    pub fn remove(&mut self, id: u32) -> bool {
        let Some(slot) = self.streams.remove(&id) else { return false };
        if let Some(stream_share) = &mut self.stream_share {
            stream_share.resize(self.streams.len());
        }
        self.unacked -= usize::from(slot.unacked);
        self.unread -= slot.received.len();
        if self.ended.is_none() && !slot.reset && !slot.fin_sent {
            self.queue(FrameKind::Window, if slot.fin_received { FIN } else { RST }, id, 0);
        }
        slot.unacked
    }

    /// Moves received bytes to `into`. Reads nothing at the end of the stream.
    pub fn poll_read(
        &mut self,
        id: u32,
        into: &mut tokio::io::ReadBuf<'_>,
        cx: &Context<'_>,
    ) -> Poll<Result<(), CloseReason>> {
        let ended = self.ended;
        let Some(slot) = self.streams.get_mut(&id) else { return Poll::Ready(Err(CloseReason::Shutdown)) };
        if slot.received.is_empty() {
            return match () {
                () if slot.reset => Poll::Ready(Err(CloseReason::Reset)),
                () if slot.fin_received => Poll::Ready(Ok(())),
                () => match ended {
                    Some(ended) => Poll::Ready(Err(ended)),
                    None => {
                        slot.reader = Some(cx.waker().clone());
                        Poll::Pending
                    }
                },
            };
        }
        let len = slot.received.len().min(into.remaining());
        into.put_slice(&slot.received[..len]);
        slot.received.advance(len);
        self.unread -= len;
        if slot.received.is_empty() && slot.received.capacity() > MAX_RETAINED_READ_BYTES {
            slot.received = BytesMut::new();
        }
        slot.consumed += len as u32;
        if slot.consumed >= WINDOW / 2 && !slot.fin_received && !slot.reset && ended.is_none() {
            let grant = std::mem::take(&mut slot.consumed);
            slot.receive_window += grant;
            self.queue(FrameKind::Window, 0, id, grant);
        }
        Poll::Ready(Ok(()))
    }

    /// Appends as much as windows and the queue allow.
    pub fn poll_write(&mut self, id: u32, bytes: &[u8], cx: &Context<'_>) -> Poll<Result<usize, CloseReason>> {
        if let Some(ended) = self.ended {
            return Poll::Ready(Err(ended));
        }
        let full = self.out.len() >= SOFT_QUEUE_BYTES;
        let Some(slot) = self.streams.get_mut(&id) else { return Poll::Ready(Err(CloseReason::Shutdown)) };
        if slot.reset || slot.fin_sent {
            return Poll::Ready(Err(if slot.reset { CloseReason::Reset } else { CloseReason::Shutdown }));
        }
        if slot.send_window == 0 {
            slot.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if full {
            self.waiting.push(cx.waker().clone());
            return Poll::Pending;
        }
        let len = bytes.len().min(MAX_FRAME_BYTES).min(slot.send_window as usize);
        slot.send_window -= len as u32;
        self.out.reserve(HEADER_BYTES + len);
        self.queue(FrameKind::Data, 0, id, len as u32);
        self.out.extend_from_slice(&bytes[..len]);
        Poll::Ready(Ok(len))
    }

    /// Half-closes a stream by queueing FIN.
    pub fn finish(&mut self, id: u32) {
        let Some(slot) = self.streams.get_mut(&id) else { return };
        if !slot.fin_sent && !slot.reset && self.ended.is_none() {
            slot.fin_sent = true;
            self.queue(FrameKind::Window, FIN, id, 0);
        }
    }

    /// Ready when the peer has finished or aborted the stream, or the session has ended.
    pub fn poll_peer_closed(&mut self, id: u32, cx: &Context<'_>) -> Poll<()> {
        let ended = self.ended.is_some();
        match self.streams.get_mut(&id) {
            Some(slot) if !slot.fin_received && !slot.reset && !ended => {
                slot.watcher = Some(cx.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Returns whether the stream can be reused: it has no unsolicited data and neither side has
    /// closed it.
    pub fn is_idle(&self, id: u32) -> bool {
        self.ended.is_none()
            && self
                .streams
                .get(&id)
                .is_some_and(|slot| slot.received.is_empty() && !slot.fin_received && !slot.reset && !slot.fin_sent)
    }

    /// Ends the session. Only the first reason is recorded.
    pub fn end(&mut self, reason: CloseReason) {
        self.ended.get_or_insert(reason);
        self.streams.values_mut().for_each(Slot::wake_all);
        self.waiting.drain(..).for_each(Waker::wake);
    }
}
