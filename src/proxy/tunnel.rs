//! Bidirectional copying between two connections, with support for half-close.

use crate::stream::Stream;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncWrite};

/// The byte counts of a tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByteCounts {
    /// Bytes received from the client.
    pub received: u64,
    /// Bytes sent to the client.
    pub sent: u64,
}

/// The state of one direction.
#[derive(Clone, Copy, PartialEq)]
enum CopyState {
    Copying { unflushed: bool },
    Closing,
    Done,
}

/// One direction of a tunnel.
struct Direction {
    state: CopyState,
    bytes: u64,
}

impl Direction {
    const fn new() -> Direction {
        Direction { state: CopyState::Copying { unflushed: false }, bytes: 0 }
    }

    /// Copies the available bytes. They are written straight from the source's buffer and consumed
    /// only once written.
    fn poll(&mut self, cx: &mut Context<'_>, from: &mut Stream, to: &mut Stream) -> Poll<io::Result<()>> {
        loop {
            match self.state {
                CopyState::Copying { unflushed } => {
                    let Poll::Ready(bytes) = Pin::new(&mut *from).poll_fill_buf(cx) else {
                        if unflushed {
                            ready!(Pin::new(&mut *to).poll_flush(cx))?;
                            self.state = CopyState::Copying { unflushed: false };
                        }
                        return Poll::Pending;
                    };
                    let bytes = bytes?;
                    if bytes.is_empty() {
                        self.state = CopyState::Closing;
                        continue;
                    }
                    let written = ready!(Pin::new(&mut *to).poll_write(cx, bytes))?;
                    if written == 0 {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                    Pin::new(&mut *from).consume(written);
                    self.bytes += written as u64;
                    self.state = CopyState::Copying { unflushed: true };
                }
                CopyState::Closing => {
                    ready!(Pin::new(&mut *to).poll_shutdown(cx))?;
                    self.state = CopyState::Done;
                }
                CopyState::Done => return Poll::Ready(Ok(())),
            }
        }
    }
}

/// Copies bytes in both directions until both are closed. `counts` is always up to date, even if
/// the future is dropped.
///
/// # Errors
/// Returns an error if either connection fails. The caller should then drop both.
pub async fn copy_bidirectional(client: &mut Stream, server: &mut Stream, counts: &mut ByteCounts) -> io::Result<()> {
    let (mut up, mut down) = (Direction::new(), Direction::new());
    poll_fn(|cx| {
        let sent = up.poll(cx, client, server)?;
        let received = down.poll(cx, server, client)?;
        *counts = ByteCounts { received: up.bytes, sent: down.bytes };
        if sent.is_ready() && received.is_ready() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::Raw;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    fn pair() -> (UnixStream, Stream) {
        let (outside, inside) = UnixStream::pair().expect("sockets");
        (outside, Stream::plain(Raw::Unix(inside)))
    }

    #[tokio::test]
    async fn half_closed_side_still_receives() {
        let ((mut client, mut inner), (mut server, mut outer)) = (pair(), pair());
        let passing = tokio::spawn(async move {
            let mut counts = ByteCounts::default();
            copy_bidirectional(&mut inner, &mut outer, &mut counts).await.map(|()| counts)
        });
        client.write_all(b"question").await.expect("written");
        client.shutdown().await.expect("closed");
        let mut text = String::new();
        server.read_to_string(&mut text).await.expect("read to the end");
        assert_eq!(text, "question");
        let response = vec![7; 1 << 20];
        let (written, read) = tokio::join!(
            async {
                server.write_all(&response).await?;
                server.shutdown().await
            },
            async {
                let mut got = Vec::new();
                client.read_to_end(&mut got).await.map(|_| got)
            }
        );
        written.expect("written");
        assert_eq!(read.expect("read"), response);
        let counts = passing.await.expect("no panic").expect("no error");
        assert_eq!(counts, ByteCounts { received: 8, sent: 1 << 20 });
    }
}
