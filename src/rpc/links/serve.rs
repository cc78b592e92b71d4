//! Server side of a Raft link.

use super::wire::{
    Chunks, LinkKind, Messages, Status, greeted, put_message, read_block, welcome, write_block, write_chunks,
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
const HELLO: Duration = Duration::from_secs(5);

/// Maximum bytes of messages being processed. Beyond it, reading stops to apply backpressure.
const IN_WORK: usize = 64 << 20;

/// Interval of progress reports while a snapshot is being stored.
const PROGRESS: Duration = Duration::from_secs(1);

/// Serves one connection to its end.
pub async fn serve(mut stream: AnyStream, service: &dyn Service, from: SocketAddr) {
    let served = async {
        let (kind, raft) =
            match timeout(HELLO, hello(&mut stream, service)).await.map_err(|_| ErrorKind::TimedOut)?? {
                Some(chosen) => chosen,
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
    let hello = greeted(stream).await?;
    let raft = service.raft();
    let own = raft.as_ref().map(Raft::id).unwrap_or_default();
    let status = match (&hello, &raft) {
        (None, _) => Status::UnknownVersion,
        (_, None) => Status::NotReady,
        (Some(hello), Some(raft)) if hello.wanted != own => {
            raft.note_addressed_as_member();
            Status::SomebodyElse
        }
        _ => Status::Welcome,
    };
    welcome(stream, status, &own).await?;
    let (Status::Welcome, Some(hello), Some(raft)) = (status, hello, raft) else { return Ok(None) };
    if let Ok(address) = hello.from.address.parse() {
        service.met(&hello.from.id, address);
    }
    Ok(Some((hello.kind, raft)))
}

/// Starts handling messages in arrival order and responds to each as it completes.
async fn messages(stream: AnyStream, raft: &Raft) -> io::Result<()> {
    let (reader, mut writer) = split(stream);
    let mut incoming = Messages::new(reader);
    let mut in_work = FuturesUnordered::new();
    let mut bytes_in_work = 0;
    let mut out = BytesMut::new();
    loop {
        tokio::select! {
            message = incoming.next(), if bytes_in_work < IN_WORK => {
                let Some((number, payload)) = message? else { return Ok(()) };
                if number == 0 {
                    put_message(&mut out, 0, &[]);
                    continue;
                }
                let len = payload.len();
                bytes_in_work += len;
                in_work.push(async move { (number, len, raft.handle(payload).await) });
            }
            Some((number, len, answer)) = in_work.next() => {
                bytes_in_work -= len;
                put_message(&mut out, number, &answer);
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
    let mut progress = interval(PROGRESS);
    let answer = loop {
        tokio::select! {
            answer = &mut install => break answer,
            _ = progress.tick() => {
                writer.write_u8(1).await?;
                writer.flush().await?;
            }
        }
    };
    writer.write_u8(0).await?;
    write_block(&mut writer, &answer).await?;
    writer.flush().await?;
    writer.shutdown().await
}

/// Sends a requested archive.
async fn archive(mut stream: AnyStream, raft: &Raft) -> io::Result<()> {
    let request = timeout(HELLO, read_block(&mut stream)).await.map_err(|_| ErrorKind::TimedOut)??;
    let (answer, archive) = raft.lend_archive(request).await;
    write_block(&mut stream, &answer).await?;
    match archive {
        Some(archive) => write_chunks(&mut stream, archive).await?,
        None => write_block(&mut stream, &[]).await?,
    }
    stream.shutdown().await
}
