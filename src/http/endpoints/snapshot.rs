//! `/v1/snapshot` (`spec/http-api.md` 3.13). Archives are streamed: neither direction holds one in
//! memory.

use crate::call::Call;
use crate::middleware::upload::Upload;
use crate::openapi::operation::{DATACENTER, Operation, STALE};
use crate::response::ApiResponse;
use crate::routes::{READ, routes};
use futures::{StreamExt, stream};
use hyper::header::HeaderValue;
use tokio_util::io::{ReaderStream, StreamReader};
use tribune_acl::{Access, Resource};
use tribune_rpc::{Archive, SnapshotOp, SnapshotRequest};
use tribune_types::{Error, Result};

routes! {
    "/v1/snapshot" "GET,PUT" snapshot, READ;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/snapshot", "Save a snapshot")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .params(&[STALE])
        .returns_as(
            "application/x-gzip",
            "A gzip-compressed tar archive of the server state. `X-Consul-Index` is its Raft index.",
        ),
    Operation::put("/v1/snapshot", "Restore a snapshot")
        .description("Replaces the entire server state of the datacenter, including ACL tokens.")
        .acls("`acl:write`")
        .supports(DATACENTER)
        .binary("An archive from `GET /v1/snapshot`, saved by Tribune or Consul."),
];

/// Content type of an archive.
pub const ARCHIVE: HeaderValue = HeaderValue::from_static("application/x-gzip");

/// Size of the chunks read from the archive.
const CHUNK: usize = 64 << 10;

fn request(call: &Call<'_>, op: SnapshotOp) -> SnapshotRequest {
    let datacenter = match call.datacenter() {
        local if local.is_empty() => call.settings.datacenter.clone(),
        other => other,
    };
    SnapshotRequest { datacenter, token: call.token(), allow_stale: call.options.allow_stale, op }
}

async fn snapshot(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.method() == "GET" { save(call).await } else { restore(call).await }
}

async fn save(call: &mut Call<'_>) -> Result<ApiResponse> {
    let nothing: Archive = Box::new(tokio::io::empty());
    let reply = call.agent.snapshot(request(call, SnapshotOp::Save), nothing).await?;
    call.set_meta(&reply.meta);
    let archive = reply.archive.ok_or_else(|| Error::new("the server sent no archive"))?;
    let chunks = ReaderStream::with_capacity(archive, CHUNK);
    // A read error truncates the stream, which the client detects by the archive's checksums.
    let data = chunks.take_while(|chunk| std::future::ready(chunk.is_ok())).filter_map(|chunk| async { chunk.ok() });
    if !call.datacenter().is_empty() {
        // The token may exist only in that datacenter, so it cannot be rechecked here.
        return Ok(ApiResponse::stream(ARCHIVE, Box::pin(data)));
    }
    let (agent, token) = (call.agent.clone(), call.token());
    let denied = async move {
        agent.wait_until_denied(&token, |authorizer| !authorizer.allows(Resource::Acl, Access::Write, "")).await
    };
    Ok(ApiResponse::stream(ARCHIVE, Box::pin(data.take_until(Box::pin(denied)))))
}

async fn restore(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.options.allow_stale {
        return Err(Error::new("stale not allowed for restore"));
    }
    let archive: Archive = match call.body.take() {
        Some(body) => Box::new(StreamReader::new(Box::pin(body_stream(body)))),
        None => Box::new(tokio::io::empty()),
    };
    call.agent.snapshot(request(call, SnapshotOp::Restore), archive).await?;
    let mut response = ApiResponse::empty_ok();
    response.content_type = Some(HeaderValue::from_static("application/octet-stream"));
    Ok(response)
}

/// Converts a request body to a stream of chunks.
fn body_stream(body: Upload) -> impl futures::Stream<Item = std::io::Result<bytes::Bytes>> + Send {
    stream::unfold(body, |mut body| async move {
        let chunk = body.next().await.map_err(|error| std::io::Error::other(error.message)).transpose()?;
        Some((chunk, body))
    })
}
