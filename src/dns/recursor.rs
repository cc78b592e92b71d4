//! Forwards queries outside our domains to the configured recursors (`spec/dns.md` 8).

use super::message::HEADER_BYTES;
use super::settings::Settings;
use futures::future::join_all;
use hickory_proto::op::{Message, MessageType, OpCode, Query as ProtoQuery, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use rand::seq::SliceRandom;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tribune_config::RecursorStrategy;

/// Forwards the client's packet and returns the first usable response, or `None` if all recursors
/// fail.
pub async fn forward(settings: &Settings, packet: &[u8], udp: bool) -> Option<Vec<u8>> {
    if settings.recursors.is_empty() {
        return None;
    }
    for recursor in ordered_recursors(settings) {
        match query_recursor(settings, &recursor, packet, udp).await {
            Ok(response) if is_final_response(&response) => return Some(response),
            Ok(response) => {
                let code = response.get(3).map_or(0, |flags| flags & 15);
                tracing::debug!(target: "agent.dns", recursor = %recursor, rcode = code, "recurse failed for question");
            }
            Err(error) => tracing::error!(target: "agent.dns", recursor = %recursor, error = %error, "recurse failed"),
        }
    }
    tracing::error!(target: "agent.dns", "all resolvers failed for question");
    None
}

/// Resolves an external name to records of the given types, including CNAMEs. Returns no records if
/// all recursors fail.
pub async fn resolve(settings: &Settings, name: &Name, kinds: &[RecordType]) -> Vec<Record> {
    let mut records: Vec<Record> = Vec::new();
    for found in join_all(kinds.iter().map(|kind| query_records(settings, name, *kind))).await {
        for record in found {
            // The response for each type repeats the same CNAMEs.
            if !records.contains(&record) {
                records.push(record);
            }
        }
    }
    records
}

async fn query_records(settings: &Settings, name: &Name, kind: RecordType) -> Vec<Record> {
    let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    query.metadata.recursion_desired = true;
    query.add_query(ProtoQuery::query(name.clone(), kind));
    let Ok(packet) = query.to_vec() else { return Vec::new() };
    for udp in [true, false] {
        let response = forward(settings, &packet, udp).await.and_then(|response| Message::from_vec(&response).ok());
        match response {
            Some(response) if udp && response.metadata.truncation => {}
            Some(response) => return response.answers,
            None => break,
        }
    }
    Vec::new()
}

fn ordered_recursors(settings: &Settings) -> Vec<String> {
    let mut recursors = settings.recursors.clone();
    if settings.dns.recursor_strategy == RecursorStrategy::Random {
        recursors.shuffle(&mut rand::rng());
    }
    recursors
}

/// Returns whether a response is final: NOERROR, NXDOMAIN or truncated. Otherwise the next recursor
/// is tried.
fn is_final_response(response: &[u8]) -> bool {
    let (Some(flags), true) = (response.get(2..4), response.len() >= HEADER_BYTES) else { return false };
    let (truncated, code) = (flags[0] & 2 != 0, flags[1] & 15);
    truncated || [ResponseCode::NoError, ResponseCode::NXDomain].iter().any(|good| good.low() == code)
}

async fn query_recursor(settings: &Settings, recursor: &str, packet: &[u8], udp: bool) -> io::Result<Vec<u8>> {
    let limit = match settings.dns.recursor_timeout.to_std() {
        Duration::ZERO => Duration::from_secs(2),
        limit => limit,
    };
    let exchange = async { if udp { over_udp(recursor, packet).await } else { over_tcp(recursor, packet).await } };
    tokio::time::timeout(limit, exchange).await.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "i/o timeout"))?
}

async fn over_udp(recursor: &str, packet: &[u8]) -> io::Result<Vec<u8>> {
    let target = tokio::net::lookup_host(recursor).await?.next().ok_or(io::ErrorKind::NotFound)?;
    let local = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(target).await?;
    socket.send(packet).await?;
    let mut buffer = vec![0; 65_535];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if length >= 12 && buffer[..2] == packet[..2] {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(recursor: &str, packet: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(recursor).await?;
    let length = u16::try_from(packet.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat()).await?;
    let length = stream.read_u16().await?;
    let mut response = vec![0; usize::from(length)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
