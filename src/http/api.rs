//! The middleware stack between a connection and its endpoints (`spec/http-api.md` 1.1 to 1.5).
//!
//! Layers are listed outermost first: requests pass down the list and responses back up.

use crate::endpoints::pages;
use crate::middleware::layers::{self, InfallibleService, PermitBody};
use crate::middleware::{audit, csrf, upload};
use crate::transport::clients::Origin;
use crate::transport::timeouts::RequestTracker;
use crate::{Settings, dispatch, routes};
use axum::{Extension, Router};
use hyper::body::Incoming;
use hyper::header::ACCESS_CONTROL_ALLOW_ORIGIN;
use std::sync::Arc;
use tower::{ServiceBuilder, service_fn};

/// Builds the service for one connection.
pub fn connection_service(
    router: Router,
    origin: &Arc<Origin>,
    requests: &Arc<RequestTracker>,
) -> impl InfallibleService<Incoming, PermitBody> {
    ServiceBuilder::new()
        .layer_fn(|inner| upload::drain_bodies(inner, requests.clone()))
        .layer_fn(|inner| layers::limit_requests(inner, origin.clone(), requests.clone()))
        .layer_fn(|inner| layers::configured_headers(inner, origin.clone()))
        .layer_fn(|inner| pages::serve_ui(inner, origin.clone()))
        .layer_fn(|inner| layers::check_paths(inner, origin.clone()))
        .layer(Extension(origin.clone()))
        .service(router)
}

/// Builds the router, with the shared middleware around each endpoint.
pub fn router(settings: &Settings) -> Router {
    let allowed_origin = settings.response_headers.get(ACCESS_CONTROL_ALLOW_ORIGIN);
    let endpoint = |route| {
        ServiceBuilder::new()
            .layer_fn(|inner| layers::measure_latency(inner, route))
            .layer_fn(|inner| layers::endpoint_headers(inner, settings))
            .layer_fn(layers::limit_unread_responses)
            .layer_fn(layers::compress_responses)
            .layer_fn(|inner| audit::log_requests(inner, route))
            .layer_fn(|inner| csrf::reject_cross_site(inner, route, allowed_origin.cloned()))
            .service(service_fn(move |request| dispatch::endpoint(route, request)))
    };
    routes::router(endpoint, service_fn(dispatch::fallback))
}
