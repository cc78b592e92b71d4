//! Server side of a Raft link.

use super::wire::{
    Chunks, LinkKind, Messages, Status, put_message, read_block, read_hello, write_block, write_chunks, write_status,
};
use crate::security::AnyStream;
use crate::service::Service;
use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, split};
use tokio::time::{interval, timeout};
use tribune_raft::Raft;

/// Timeout for the handshake.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum bytes of messages being processed. Beyond it, reading stops to apply backpressure.
const MAX_IN_FLIGHT_BYTES: usize = 64 << 20;

/// Interval of progress reports while a snapshot is being stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Serves one connection to its end.
pub async fn serve(mut stream: AnyStream, service: &dyn Service, from: SocketAddr) {
    let served = async {
        let (kind, raft) =
            match timeout(HELLO_TIMEOUT, hello(&mut stream, service)).await.map_err(|_| ErrorKind::TimedOut)?? {
                Some(accepted) => accepted,
                None => return Ok(()),
            };
        match kind {
            LinkKind::Messages => messages(stream, &raft).await,
            LinkKind::Snapshot => snapshot(stream, &raft).await,
            LinkKind::Archive => archive(stream, &raft).await,
        }
    };
    if let Err(error) = served.await {
        tracing::debug!(target: "agent.server.raft", %from, %error, "link from a server ended");
    }
}

/// Performs the handshake. Returns `None` if the dialer is rejected.
async fn hello(stream: &mut AnyStream, service: &dyn Service) -> io::Result<Option<(LinkKind, Raft)>> {
    let hello = read_hello(stream).await?;
    let raft = service.raft();
    let local_id = raft.as_ref().map(Raft::id).unwrap_or_default();
    let status = match (&hello, &raft) {
        (None, _) => Status::UnknownVersion,
        (_, None) => Status::NotReady,
        (Some(hello), Some(raft)) if hello.target_id != local_id => {
            raft.note_addressed_as_member();
            Status::WrongNode
        }
        _ => Status::Accepted,
    };
    write_status(stream, status, &local_id).await?;
    let (Status::Accepted, Some(hello), Some(raft)) = (status, hello, raft) else { return Ok(None) };
    if let Ok(address) = hello.from.address.parse() {
        service.on_server_connected(&hello.from.id, address);
    }
    Ok(Some((hello.kind, raft)))
}

/// Starts handling messages in arrival order and responds to each as it completes.
async fn messages(stream: AnyStream, raft: &Raft) -> io::Result<()> {
    let (reader, mut writer) = split(stream);
    let mut incoming = Messages::new(reader);
    let mut in_flight = FuturesUnordered::new();
    let mut in_flight_bytes = 0;
    let mut out = BytesMut::new();
    loop {
        tokio::select! {
            message = incoming.next(), if in_flight_bytes < MAX_IN_FLIGHT_BYTES => {
                let Some((number, payload)) = message? else { return Ok(()) };
                if number == 0 {
                    put_message(&mut out, 0, &[]);
                    continue;
                }
                let len = payload.len();
                in_flight_bytes += len;
                in_flight.push(async move { (number, len, raft.handle(payload).await) });
            }
            Some((number, len, response)) = in_flight.next() => {
                in_flight_bytes -= len;
                put_message(&mut out, number, &response);
            }
            written = writer.write_buf(&mut out), if !out.is_empty() => {
                if written? == 0 {
                    return Err(ErrorKind::WriteZero.into());
                }
                writer.flush().await?;
            }
        }
    }
}

/// Receives one snapshot, reporting progress periodically, and sends the response.
async fn snapshot(stream: AnyStream, raft: &Raft) -> io::Result<()> {
    let (mut reader, mut writer) = split(stream);
    let header = read_block(&mut reader).await?;
    let mut install = pin!(raft.handle_snapshot(header, Chunks::new(reader)));
    let mut progress = interval(PROGRESS_INTERVAL);
    let response = loop {
        tokio::select! {
            response = &mut install => break response,
            _ = progress.tick() => {
                writer.write_u8(1).await?;
                writer.flush().await?;
            }
        }
    };
    writer.write_u8(0).await?;
    write_block(&mut writer, &response).await?;
    writer.flush().await?;
    writer.shutdown().await
}

/// Sends a requested archive.
async fn archive(mut stream: AnyStream, raft: &Raft) -> io::Result<()> {
    let request = timeout(HELLO_TIMEOUT, read_block(&mut stream)).await.map_err(|_| ErrorKind::TimedOut)??;
    let (response, archive) = raft.lend_archive(request).await;
    write_block(&mut stream, &response).await?;
    match archive {
        Some(archive) => write_chunks(&mut stream, archive).await?,
        None => write_block(&mut stream, &[]).await?,
    }
    stream.shutdown().await
}
