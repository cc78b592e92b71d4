//! Fuzz targets for input to the RPC port, used by `tribune_fuzzing`.

use super::auto_config::{AutoConfigRequest, AutoConfigResponse, CaRoots};
use super::budget::{Budget, Share};
use super::codec::ValueReader;
use super::links::wire::{Chunks, Messages, read_hello};
use super::service::{Archive, CallOutcome, HealthView, Service};
use super::snapshot::{self, SnapshotReply, SnapshotRequest};
use super::subscribe::messages::SubscribeRequest;
use super::{method, serve, yamux};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use prost::Message;
use std::future::Future;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, join, sink};
use tokio::runtime::{Builder, Runtime};
use tribune_codec::msgpack;
use tribune_messages::ca::IndexedCaRoots;
use tribune_messages::requests::ServiceRequest;
use tribune_raft::Raft;
use tribune_types::ca::IssuedCert;
use tribune_types::{Error, Result};

/// Bytes that a stream may hold.
const BUDGET: usize = 16 << 20;

const FROM: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 8300);

/// Runs a future on a runtime with timers enabled, which deadlines need.
fn run<F: Future>(future: F) -> F::Output {
    thread_local! {
        static RUNTIME: Runtime = Builder::new_current_thread().enable_time().build().expect("failed to build runtime");
    }
    RUNTIME.with(|runtime| runtime.block_on(future))
}

/// A service that only decodes and re-encodes requests.
struct DecodingService;

impl Service for DecodingService {
    fn call<'a>(&'a self, method: &'a str, body: Bytes, _from: SocketAddr) -> BoxFuture<'a, CallOutcome> {
        let outcome = match method::recode_args(method, &body) {
            None => CallOutcome::Unknown,
            Some(Err(error)) => CallOutcome::Undecodable(error.to_string()),
            Some(Ok(bytes)) => {
                let again = method::recode_args(method, &bytes).and_then(|again| again.ok());
                assert_eq!(again.as_deref(), Some(&bytes[..]), "a request of {method} does not round-trip");
                CallOutcome::Reply(bytes.into())
            }
        };
        async { outcome }.boxed()
    }

    fn snapshot<'a>(
        &'a self,
        request: SnapshotRequest,
        mut archive: Archive,
        _from: SocketAddr,
    ) -> BoxFuture<'a, Result<SnapshotReply>> {
        async move {
            let mut read = Vec::new();
            archive.read_to_end(&mut read).await?;
            Err(Error::new(format!("{} bytes from {}", read.len(), request.datacenter)))
        }
        .boxed()
    }

    fn raft(&self) -> Option<Raft> {
        None
    }

    fn health<'a>(&'a self, _request: ServiceRequest) -> BoxFuture<'a, Result<HealthView>> {
        async { Ok(HealthView::default()) }.boxed()
    }
}

/// Serves the requests of a stream.
pub fn calls(data: &[u8]) {
    let io = join(data, sink());
    let share = Share::new(&Budget::for_port(BUDGET));
    let _ = run(serve::requests(io, pending(), &DecodingService, FROM, share, false));
}

/// Decodes the reply of a method.
pub fn reply(name: &str, body: &[u8]) {
    if let Some(Ok(bytes)) = method::recode_reply(name, body) {
        let again = method::recode_reply(name, &bytes).and_then(|again| again.ok());
        assert_eq!(again.as_deref(), Some(&bytes[..]), "a reply of {name} does not round-trip");
    }
}

/// Serves a snapshot exchange.
pub fn snapshot(data: &[u8]) {
    let stream = Box::new(join(std::io::Cursor::new(data.to_vec()), sink()));
    run(snapshot::serve(stream, &DecodingService, FROM));
}

/// Decodes the request for an event stream.
pub fn subscribe(data: &[u8]) {
    let _ = SubscribeRequest::decode(data);
}

/// Decodes an `auto_config` message (`request`, `response`) or the agent's persisted copy (`kept`).
pub fn auto_config(what: &str, data: &[u8]) {
    match what {
        "request" => drop(AutoConfigRequest::decode(data)),
        "response" => {
            let Ok(response) = AutoConfigResponse::decode(data) else { return };
            // Convert and persist the response as the agent does.
            let roots = response.ca_roots.as_ref().map(IndexedCaRoots::from);
            let _ = (roots.as_ref().map(CaRoots::from), response.certificate.as_ref().map(IssuedCert::from));
            let text = serde_json::to_vec(&response).expect("strings and numbers serialize");
            serde_json::from_slice::<AutoConfigResponse>(&text).expect("the response round-trips");
        }
        "kept" => drop(serde_json::from_slice::<AutoConfigResponse>(data)),
        _ => {}
    }
}

/// Reads a hello, then messages, or the chunks of a snapshot.
pub fn link(data: &[u8]) {
    let read = async {
        let mut stream = data;
        let Ok(Some(_)) = read_hello(&mut stream).await else { return };
        let rest = stream;
        let mut messages = Messages::new(rest);
        while let Ok(Some((_, payload))) = messages.next().await {
            assert!(payload.len() <= data.len(), "output is longer than the input");
        }
        let mut archive = Vec::new();
        let _ = Chunks::new(rest).read_to_end(&mut archive).await;
        assert!(archive.len() <= data.len(), "output is longer than the input");
    };
    read.now_or_never().expect("the input never blocks");
}

/// Drives the yamux session state machine.
pub fn yamux(data: &[u8]) {
    yamux::fuzz::session(data);
}

/// Checks that the streaming scanner and the in-memory scanner find the same end of a value, unless
/// it exceeds the streaming depth limit.
pub fn values(data: &[u8]) {
    let mut stream = data;
    let mut reader = ValueReader::default();
    let value = reader.value(&mut stream, data.len()).now_or_never().expect("the input never blocks");
    let too_deep = value.as_ref().err().is_some_and(|error| error.to_string().contains("nested deeper"));
    let found = value.ok().flatten().map(|value| value.len());
    let expected = msgpack::value_len(data).ok();
    assert!(too_deep || found == expected, "value lengths differ: {found:?}, {expected:?}");
}

/// Converts an agent's persisted response to protobuf, for the seed corpus.
pub fn response_to_protobuf(persisted: &str) -> Vec<u8> {
    serde_json::from_str::<AutoConfigResponse>(persisted).expect("recorded").encode_to_vec()
}
