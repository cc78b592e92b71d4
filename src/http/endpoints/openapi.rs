//! `/v1/openapi.json`: the description of this API. It is the same on every agent, so it needs no
//! token.

use crate::call::Call;
use crate::openapi::operation::{Operation, PUBLIC};
use crate::response::{ApiResponse, gzip};
use crate::routes::routes;
use bytes::Bytes;
use std::sync::LazyLock;
use tribune_types::Result;

routes! {
    "/v1/openapi.json" "GET" document;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[Operation::get("/v1/openapi.json", "Get the OpenAPI document")
    .description("Consul does not have this endpoint.")
    .acls(PUBLIC)
    .returns("The OpenAPI 3.1 description of this API.")];

static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| Bytes::from(crate::openapi::to_json()));

/// Compressed once, so that unauthenticated requests cannot keep the agent busy compressing.
static COMPRESSED: LazyLock<Bytes> = LazyLock::new(|| gzip(&DOCUMENT));

async fn document(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body = if call.gzip { &COMPRESSED } else { &DOCUMENT };
    // The compression middleware recognizes a compressed body and only sets the header.
    Ok(ApiResponse::encoded(Bytes::clone(body)))
}
