//! `grpc.health.v1.Health/Check`. Reports `SERVING` for every known service.

use crate::call::Call;
use prost::Message;
use tonic::Status;

/// Names the service to check. Empty means the whole server.
#[derive(Clone, PartialEq, Message)]
pub struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// The serving status.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

const SERVING: i32 = 1;

/// Handles a health check.
pub async fn check(call: Call<HealthCheckRequest>) -> Result<HealthCheckResponse, Status> {
    match call.message.service.as_str() {
        service if service.is_empty() || crate::services::serves(service) => {
            Ok(HealthCheckResponse { status: SERVING })
        }
        _ => Err(Status::not_found("unknown service")),
    }
}
