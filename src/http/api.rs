//! The middleware stack between a connection and its endpoints (`spec/http-api.md` 1.1 to 1.5).
//!
//! Layers are listed outermost first: requests pass down the list and responses back up.

use super::clients::Origin;
use super::connection_times::Requests;
use super::layers::{self, Answers, Counted};
use super::repeats::{self, Repeats};
use super::{Settings, audit, dispatch, other_sites, pages, routes, upload};
use axum::{Extension, Router};
use hyper::body::Incoming;
use hyper::header::ACCESS_CONTROL_ALLOW_ORIGIN;
use std::sync::Arc;
use tower::{ServiceBuilder, service_fn};

/// Builds the service for one connection.
pub fn of_connection(
    router: Router,
    origin: &Arc<Origin>,
    requests: &Arc<Requests>,
) -> impl Answers<Incoming, Counted> {
    ServiceBuilder::new()
        .layer_fn(|inner| upload::bodies_read_on(inner, requests.clone()))
        .layer_fn(|inner| layers::requests_limited(inner, origin.clone(), requests.clone()))
        .layer_fn(|inner| layers::configured_headers(inner, origin.clone()))
        .layer_fn(|inner| pages::served(inner, origin.clone()))
        .layer_fn(|inner| layers::paths_checked(inner, origin.clone()))
        .layer_fn(|inner| repeats::repeated(inner, origin.clone()))
        .layer(Extension(origin.clone()))
        .service(router)
}

/// Builds the router, with the shared middleware around each endpoint.
pub fn router(settings: &Settings, kept: &Arc<Repeats>) -> Router {
    let welcome = settings.response_headers.get(ACCESS_CONTROL_ALLOW_ORIGIN);
    let endpoint = |route| {
        ServiceBuilder::new()
            .layer_fn(|inner| repeats::kept(inner, kept.clone()))
            .layer_fn(|inner| layers::measured(inner, route))
            .layer_fn(|inner| layers::endpoint_headers(inner, settings))
            .layer_fn(layers::unread_limited)
            .layer_fn(layers::compressed)
            .layer_fn(|inner| audit::written(inner, route))
            .layer_fn(|inner| other_sites::refused(inner, route, welcome.cloned()))
            .service(service_fn(move |request| dispatch::endpoint(route, request)))
    };
    routes::router(endpoint, service_fn(dispatch::elsewhere))
}
