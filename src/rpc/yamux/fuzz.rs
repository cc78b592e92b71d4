//! Fuzz target for `tribune_fuzzing`: drives a session with arbitrary frames and calls.

use super::Limits;
use super::frame::HEADER_BYTES;
use super::state::State;
use bytes::BytesMut;
use std::task::{Context, Waker};
use tokio::io::ReadBuf;

/// Interprets `data` as steps. Each step's byte selects a stream operation or how many bytes
/// arrive.
pub fn session(data: &[u8]) {
    let limits = Limits { backlog: 4, streams: 8, ..Limits::default() };
    let Some((side, mut rest)) = data.split_first() else { return };
    let mut state = State::new(side & 1 == 0, limits);
    let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
    let mut open = Vec::new();
    let cx = Context::from_waker(Waker::noop());
    while let Some((step, after)) = rest.split_first() {
        rest = after;
        let stream = open.get(usize::from(step >> 4) % open.len().max(1)).copied().unwrap_or(1);
        match step & 15 {
            0 => open.extend(state.open().ok().flatten()),
            1 => open.extend(state.accept()),
            2 => {
                let mut buffer = [0; 512];
                let _ = state.poll_read(stream, &mut ReadBuf::new(&mut buffer), &cx);
            }
            3 => {
                let _ = state.poll_write(stream, &[7; 600], &cx);
            }
            4 => state.finish(stream),
            5 => {
                state.remove(stream);
                open.retain(|id| *id != stream);
            }
            6 => {
                out.clear();
                state.take_out(&mut out);
            }
            7 => {
                let _ = state.poll_peer_closed(stream, &cx);
                state.is_idle(stream);
            }
            more => {
                let length = (usize::from(more - 8) * 6 + HEADER_BYTES).min(rest.len());
                input.extend_from_slice(&rest[..length]);
                rest = &rest[length..];
                if let Err(ended) = state.receive(&mut input) {
                    return state.end(ended);
                }
                assert!(input.len() < HEADER_BYTES, "frames are left");
            }
        }
    }
}
