//! Wire format of a Raft link.
//!
//! ```text
//! dialer:   10 (type byte)  version 01, kind (0 messages, 1 snapshot, 2 archive),
//!           target node ID, dialer's node ID, dialer's address ip:port
//! acceptor: status (0 accepted, 1 wrong node, 2 not ready, 3 unknown version), acceptor's node ID
//!           (IDs and addresses are strings with a u8 length prefix)
//! messages, both ways: length u32, number u64, payload; number 0 without payload is ping or pong
//! snapshot, dialer:    length u32, header; chunks of length u32 and bytes; length 0
//! snapshot, acceptor:  01 about once a second while it works; then 00, length u32, response
//! archive, dialer:     length u32, request
//! archive, acceptor:   length u32, response; chunks of length u32 and bytes; length 0
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// Version of this protocol.
const VERSION: u8 = 1;

/// Maximum message size in bytes. A single log entry may be large.
const MESSAGE_LIMIT: usize = 256 << 20;

/// Maximum size of a snapshot header, in bytes.
const HEADER_LIMIT: usize = 64 << 10;

/// Size of a message's frame header, in bytes.
pub const FRAME_HEAD: usize = 12;

/// Minimum step by which the read buffer grows for a large message.
const READ_CHUNK_BYTES: usize = 64 << 10;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// Raft messages.
    Messages = 0,
    /// One snapshot, to the acceptor.
    Snapshot = 1,
    /// One archive, to the dialer.
    Archive = 2,
}

/// The acceptor's response to a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The link is accepted.
    Accepted = 0,
    /// The dialer asked for a different node ID.
    WrongNode = 1,
    /// Raft is not running on this server.
    NotReady = 2,
    /// The protocol version is not supported.
    UnknownVersion = 3,
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

async fn read_short_string<R: AsyncRead + Unpin>(reader: &mut R) -> io::Result<String> {
    let mut bytes = vec![0; reader.read_u8().await?.into()];
    reader.read_exact(&mut bytes).await?;
    String::from_utf8(bytes).map_err(|_| invalid("node ID is not valid UTF-8"))
}

fn put_short_string(out: &mut Vec<u8>, text: &str) -> io::Result<()> {
    out.push(u8::try_from(text.len()).map_err(|_| invalid("node ID is too long"))?);
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

/// The dialer's node ID and advertised address. Both are empty if it does not announce them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub id: String,
    pub address: String,
}

/// The dialer's handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub kind: LinkKind,
    /// Node ID of the server that the dialer expects to reach.
    pub target_id: String,
    pub from: Identity,
}

/// Sends a hello and waits for the server to accept it.
pub async fn send_hello<T: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut T,
    kind: LinkKind,
    target_id: &str,
    identity: &Identity,
) -> io::Result<()> {
    let mut hello = vec![crate::port::RAFT_LINK, VERSION, kind as u8];
    put_short_string(&mut hello, target_id)?;
    put_short_string(&mut hello, &identity.id)?;
    put_short_string(&mut hello, &identity.address)?;
    stream.write_all(&hello).await?;
    stream.flush().await?;
    let status = stream.read_u8().await?;
    let remote_id = read_short_string(stream).await?;
    match status {
        0 => Ok(()),
        1 => Err(io::Error::new(ErrorKind::NotConnected, format!("reached server {remote_id} instead of {target_id}"))),
        2 => Err(io::Error::new(ErrorKind::NotConnected, format!("server {target_id} is not ready"))),
        _ => Err(invalid(format!("server {target_id} uses an incompatible link protocol version"))),
    }
}

/// Reads a hello. Returns `None` for an unknown version or link kind.
pub async fn read_hello<R: AsyncRead + Unpin>(reader: &mut R) -> io::Result<Option<Hello>> {
    let version = reader.read_u8().await?;
    let kind = match reader.read_u8().await? {
        0 => LinkKind::Messages,
        1 => LinkKind::Snapshot,
        2 => LinkKind::Archive,
        _ => return Ok(None),
    };
    if version != VERSION {
        return Ok(None);
    }
    let target_id = read_short_string(reader).await?;
    let from = Identity { id: read_short_string(reader).await?, address: read_short_string(reader).await? };
    Ok(Some(Hello { kind, target_id, from }))
}

/// Responds to a hello.
pub async fn write_status<W: AsyncWrite + Unpin>(writer: &mut W, status: Status, local_id: &str) -> io::Result<()> {
    let mut response = vec![status as u8];
    put_short_string(&mut response, local_id)?;
    writer.write_all(&response).await?;
    writer.flush().await
}

/// Appends a message.
pub fn put_message(out: &mut BytesMut, number: u64, payload: &[u8]) {
    out.reserve(FRAME_HEAD + payload.len());
    out.put_u32(payload.len() as u32);
    out.put_u64(number);
    out.put_slice(payload);
}

/// Message reader. Reading is cancel-safe.
pub struct Messages<R> {
    reader: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> Messages<R> {
    pub fn new(reader: R) -> Self {
        Messages { reader, buffer: BytesMut::new() }
    }

    /// Reads the next message and its number. Returns `None` if the stream ends between messages.
    pub async fn next(&mut self) -> io::Result<Option<(u64, Bytes)>> {
        loop {
            let mut needed = FRAME_HEAD;
            if let Some(head) = self.buffer.first_chunk::<FRAME_HEAD>() {
                let mut head = &head[..];
                let (len, number) = (head.get_u32() as usize, head.get_u64());
                if len > MESSAGE_LIMIT {
                    return Err(invalid(format!("message of {len} bytes is too large")));
                }
                needed += len;
                if self.buffer.len() >= needed {
                    self.buffer.advance(FRAME_HEAD);
                    return Ok(Some((number, self.buffer.split_to(len).freeze())));
                }
            }
            // Grow the buffer in proportion to the bytes received, not to the declared length.
            self.buffer.reserve((needed - self.buffer.len()).min(READ_CHUNK_BYTES.max(self.buffer.len())));
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(ErrorKind::UnexpectedEof.into()) };
            }
        }
    }
}

/// Writes a length-prefixed block.
pub async fn write_block<W: AsyncWrite + Unpin>(writer: &mut W, bytes: &[u8]) -> io::Result<()> {
    writer.write_u32(u32::try_from(bytes.len()).map_err(|_| invalid("block exceeds 4 GiB"))?).await?;
    writer.write_all(bytes).await
}

/// Reads a length-prefixed block.
pub async fn read_block<R: AsyncRead + Unpin>(reader: &mut R) -> io::Result<Bytes> {
    let len = reader.read_u32().await? as usize;
    if len > HEADER_LIMIT {
        return Err(invalid(format!("block of {len} bytes is too large")));
    }
    let mut bytes = vec![0; len];
    reader.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}

/// Bytes of an archive in one chunk.
const CHUNK_BYTES: usize = 256 << 10;

/// Sends an archive in chunks, terminated by an empty chunk.
pub async fn write_chunks<W: AsyncWrite + Unpin>(writer: &mut W, archive: File) -> io::Result<()> {
    let mut archive = tribune_env::read_file(archive)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let read = archive.read(&mut chunk).await?;
        write_block(writer, &chunk[..read]).await?;
        if read == 0 {
            return writer.flush().await;
        }
    }
}

/// Reads the chunks of a snapshot as one stream. It is an error if the connection ends before the
/// last chunk.
pub struct Chunks<R> {
    reader: R,
    /// Bytes remaining in the current chunk.
    remaining: usize,
    /// The partially read length prefix of the next chunk.
    head: [u8; 4],
    head_len: usize,
    done: bool,
}

impl<R> Chunks<R> {
    pub fn new(reader: R) -> Self {
        Chunks { reader, remaining: 0, head: [0; 4], head_len: 0, done: false }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Chunks<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.remaining == 0 && !this.done {
            let mut head = [0; 4];
            let mut rest = ReadBuf::new(&mut head[this.head_len..]);
            ready!(Pin::new(&mut this.reader).poll_read(cx, &mut rest))?;
            let read = rest.filled().len();
            if read == 0 {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
            this.head[this.head_len..this.head_len + read].copy_from_slice(&head[this.head_len..this.head_len + read]);
            this.head_len += read;
            if this.head_len == 4 {
                this.head_len = 0;
                this.remaining = u32::from_be_bytes(this.head) as usize;
                this.done = this.remaining == 0;
            }
        }
        if this.done || into.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        let len = into.remaining().min(this.remaining);
        let mut part = ReadBuf::new(into.initialize_unfilled_to(len));
        ready!(Pin::new(&mut this.reader).poll_read(cx, &mut part))?;
        let read = part.filled().len();
        if read == 0 {
            return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
        }
        into.advance(read);
        this.remaining -= read;
        Poll::Ready(Ok(()))
    }
}
