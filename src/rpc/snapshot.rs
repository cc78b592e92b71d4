//! The snapshot RPC: one request, one response, and an archive in one direction (`spec/rpc.md` 11).

use super::codec::{self, ValueReader};
use super::error::CallError;
use super::security::AnyStream;
use super::service::{Archive, Service};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io::{self, Cursor, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf, copy_buf, split};
use tokio::time::timeout;
use tribune_codec::msgpack;
use tribune_types::secret::hidden;
use tribune_types::{Error, QueryMeta};

/// Maximum size of the request or response map, in bytes.
const MAP_LIMIT: usize = 64 << 10;

/// Timeout for receiving the request, and for draining a rejected archive so that the client can
/// read the response.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Buffer size for copying archives, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// The snapshot operation, encoded as a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SnapshotOp {
    /// Sends the archive of the state.
    #[default]
    Save,
    /// Replaces the state.
    Restore,
    /// An unknown operation, which is rejected.
    Other(u64),
}

impl Serialize for SnapshotOp {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(match self {
            SnapshotOp::Save => 0,
            SnapshotOp::Restore => 1,
            SnapshotOp::Other(op) => *op,
        })
    }
}

impl<'de> Deserialize<'de> for SnapshotOp {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match u64::deserialize(deserializer)? {
            0 => SnapshotOp::Save,
            1 => SnapshotOp::Restore,
            op => SnapshotOp::Other(op),
        })
    }
}

/// Opens a snapshot exchange.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SnapshotRequest {
    /// Target datacenter. Unlike in other requests, empty does not mean the local one.
    pub datacenter: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// Allows any server, not only the leader, to serve a save.
    pub allow_stale: bool,
    /// Save or restore.
    pub op: SnapshotOp,
}

/// Response to a snapshot request. For a save, the archive follows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SnapshotResponse {
    /// The error message; empty on success.
    pub error: String,
    /// Query metadata. The index is that of the snapshot.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// The result of a server's snapshot handler.
pub struct SnapshotReply {
    /// Query metadata.
    pub meta: QueryMeta,
    /// The archive of a save.
    pub archive: Option<Archive>,
}

/// A shared read half of a connection. Its holders read in turn.
#[derive(Clone)]
struct Incoming(Arc<Mutex<ReadHalf<AnyStream>>>);

impl AsyncRead for Incoming {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, into)
    }
}

/// Serves one exchange.
pub(super) async fn serve(stream: AnyStream, service: &dyn Service, from: SocketAddr) {
    let (reader, mut writer) = split(stream);
    let mut incoming = Incoming(Arc::new(Mutex::new(reader)));
    if let Err(error) = exchange(&mut incoming, &mut writer, service, from).await {
        tracing::error!(target: "agent.server.rpc", %from, %error, "snapshot RPC failed");
    }
    // Closing with unread input would reset the connection before the client reads the response.
    let mut sink = tokio::io::sink();
    let drain = tokio::io::copy(&mut incoming, &mut sink);
    let _ = timeout(READ_TIMEOUT, async { (writer.shutdown().await, drain.await) }).await;
}

async fn exchange(
    incoming: &mut Incoming,
    writer: &mut WriteHalf<AnyStream>,
    service: &dyn Service,
    from: SocketAddr,
) -> io::Result<()> {
    let mut values = ValueReader::default();
    let request = timeout(READ_TIMEOUT, values.value(incoming, MAP_LIMIT)).await.map_err(|_| ErrorKind::TimedOut)??;
    let request = request.ok_or(ErrorKind::UnexpectedEof)?;
    let request: SnapshotRequest = msgpack::from_slice(&request).map_err(invalid)?;
    let archive = Box::new(Cursor::new(values.into_remaining()).chain(incoming.clone()));
    let result = match request.op {
        SnapshotOp::Other(op) => Err(Error::new(format!("unrecognized snapshot op {}", quoted_rune(op)))),
        SnapshotOp::Restore if request.allow_stale => Err(Error::new("stale not allowed for restore")),
        _ => service.snapshot(request, archive, from).await,
    };
    let (response, archive) = match result {
        Ok(reply) => (SnapshotResponse { error: String::new(), meta: reply.meta }, reply.archive),
        Err(error) => (SnapshotResponse { error: error.message, ..SnapshotResponse::default() }, None),
    };
    writer.write_all(&msgpack::to_vec(&response).map_err(invalid)?).await?;
    if let Some(archive) = archive {
        copy_buf(&mut tokio::io::BufReader::with_capacity(CHUNK_BYTES, archive), writer).await?;
    }
    writer.flush().await
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

/// Formats a number like Go's `%q`, as a quoted character.
fn quoted_rune(number: u64) -> String {
    let named = [
        (7, "\\a"),
        (8, "\\b"),
        (9, "\\t"),
        (10, "\\n"),
        (11, "\\v"),
        (12, "\\f"),
        (13, "\\r"),
        (39, "\\'"),
        (92, "\\\\"),
    ];
    if let Some((_, text)) = named.iter().find(|(code, _)| *code == number) {
        return format!("'{text}'");
    }
    match u32::try_from(number).ok().and_then(char::from_u32) {
        Some(letter) if letter.is_control() && number < 0x80 => format!("'\\x{number:02x}'"),
        Some(letter) => format!("'{letter}'"),
        None => "'\u{fffd}'".into(),
    }
}

/// Performs the client side of a snapshot RPC on a connection whose type byte has been sent.
pub(super) fn call(
    stream: AnyStream,
    request: &SnapshotRequest,
    archive: Option<Archive>,
) -> BoxFuture<'_, Result<(SnapshotResponse, Archive), CallError>> {
    Box::pin(async move {
        let broken = |error: io::Error| CallError::Broken(super::error::io_message(&error));
        let head = msgpack::to_vec(request).map_err(|error| CallError::Undecodable(error.to_string()))?;
        let (mut reader, mut writer) = split(stream);
        let send = async {
            writer.write_all(&head).await?;
            if let Some(archive) = archive {
                copy_buf(&mut tokio::io::BufReader::with_capacity(CHUNK_BYTES, archive), &mut writer).await?;
            }
            writer.shutdown().await
        };
        let mut values = ValueReader::default();
        let response = {
            let receive = values.value(&mut reader, MAP_LIMIT);
            tokio::pin!(send, receive);
            // The server may respond with an error, and reset the upload, before it is complete.
            tokio::select! {
                response = &mut receive => response,
                sent = &mut send => match (sent, receive.await) {
                    (_, Ok(response)) => Ok(response),
                    (Err(error), Err(_)) | (Ok(()), Err(error)) => Err(error),
                },
            }
        };
        let response = response.map_err(broken)?.ok_or_else(|| CallError::Broken("EOF".into()))?;
        let response: SnapshotResponse = codec::reply(&response)?;
        if !response.error.is_empty() {
            return Err(CallError::Remote(response.error));
        }
        let archive: Archive =
            Box::new(Cursor::new(values.into_remaining()).chain(ArchiveReader { reader, _writer: writer }));
        Ok((response, archive))
    })
}

/// A read half that keeps its write half alive.
struct ArchiveReader {
    reader: ReadHalf<AnyStream>,
    _writer: WriteHalf<AnyStream>,
}

impl AsyncRead for ArchiveReader {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, into)
    }
}
