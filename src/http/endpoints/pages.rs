//! Serves paths outside the API: the index, the web UI, `robots.txt` and 404s.

use crate::dispatch::{finish, redirect};
use crate::endpoints::metrics_proxy;
use crate::middleware::layers::{InfallibleService, Request, Response, accepts_gzip};
use crate::params::{escapes_are_valid, unescape};
use crate::response::{ApiResponse, Payload, TEXT};
use crate::transport::clients::Origin;
use crate::{Settings, errors, routes};
use axum::body::Body;
use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::Either;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, StatusCode, Uri};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use tower::service_fn;
use tribune_config::RuntimeConfig;
use tribune_types::version;
use tribune_ui::{File, Files};

const NO_PAGE: &str = "404 page not found: there is neither such a file nor an index.html in ui_config.dir\n";

/// The web UI's mount path and files.
pub struct Ui {
    /// The mount path, with slashes at both ends.
    path: String,
    /// The embedded files or a directory.
    files: Files,
}

impl Ui {
    /// Returns the configured UI, or `None` if it is disabled.
    pub fn new(config: &RuntimeConfig) -> Option<Ui> {
        let files = match config.ui_config.dir.as_str() {
            "" if config.ui_config.enabled => Files::Embedded,
            "" => return None,
            directory => Files::Directory(directory.into()),
        };
        let path = match config.ui_config.content_path.as_str() {
            "" => "/ui/",
            path => path,
        };
        Some(Ui { path: path.to_owned(), files })
    }

    /// Returns the UI's parent path with a trailing slash. The API is also served there: `/a/v1/`
    /// for `/a/ui/`.
    fn parent(&self) -> &str {
        let inner = self.path.trim_end_matches('/');
        &self.path[..inner.rfind('/').map_or(1, |at| at + 1)]
    }

    /// Returns the part of a raw path below the UI. It must not be normalized, since it can contain
    /// KV keys verbatim.
    pub fn relative_path<'a>(&self, raw: &'a str) -> Option<&'a str> {
        let relative = raw.strip_prefix(self.path.as_str())?;
        (self.path != "/" || !(relative.starts_with("v1/") || relative == "robots.txt")).then_some(relative)
    }

    /// Returns the length of the prefix before the API next to the UI, such as 2 for `/a/v1/kv/`.
    pub fn api_prefix(&self, raw: &str) -> usize {
        let parent = self.parent();
        if raw.strip_prefix(parent).is_some_and(|rest| rest.starts_with("v1/")) { parent.len() - 1 } else { 0 }
    }

    /// Returns the settings embedded in the UI page. They are public.
    fn settings(&self, config: &RuntimeConfig) -> Value {
        json!({
            "Version": version::OWN,
            "Datacenter": config.datacenter,
            "PrimaryDatacenter": config.primary_datacenter,
            "ACLsEnabled": config.acl.enabled,
            "API": if self.path == "/" { "v1/" } else { "../v1/" },
            "Domain": config.domain.trim_end_matches('.'),
            "DashboardURLTemplates": config.ui_config.dashboard_url_templates,
            "Metrics": metrics_proxy::settings(&config.ui_config),
        })
    }
}

/// Middleware that serves the UI, and routes the API next to it as if it were at the root.
pub fn serve_ui(
    mut inner: impl InfallibleService<Body, Body>,
    origin: Arc<Origin>,
) -> impl InfallibleService<Body, Body> {
    service_fn(move |mut request: Request| {
        let path = request.uri().path();
        let mut stripped = None;
        if let Some(ui) = &origin.settings.ui {
            if ui.relative_path(path).is_some() && escapes_are_valid(path) {
                return Either::Left(Box::pin(page(origin.clone(), request)));
            }
            let prefix = ui.api_prefix(path);
            if prefix > 0 {
                stripped = Some(path[..prefix].to_owned());
                *request.uri_mut() = strip_path_prefix(request.uri(), prefix);
            }
        }
        Either::Right(inner.call(request).map_ok(move |response| match stripped {
            Some(stripped) => restore_location_prefix(&stripped, response),
            None => response,
        }))
    })
}

/// Removes the first `prefix` bytes from a URI's path.
fn strip_path_prefix(uri: &Uri, prefix: usize) -> Uri {
    let rest = uri.path_and_query().map(|whole| &whole.as_str()[prefix..]);
    rest.and_then(|rest| PathAndQuery::try_from(rest).ok()).map_or_else(|| uri.clone(), Uri::from)
}

/// Adds the stripped prefix back to an absolute `Location` header.
fn restore_location_prefix(stripped: &str, mut response: hyper::Response<Body>) -> hyper::Response<Body> {
    let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
    let moved = location.filter(|target| target.starts_with('/')).map(|target| format!("{stripped}{target}"));
    if let Some(Ok(moved)) = moved.map(HeaderValue::try_from) {
        response.headers_mut().insert(header::LOCATION, moved);
    }
    response
}

/// Responds with a UI file or the index page.
async fn page(origin: Arc<Origin>, request: Request) -> Result<hyper::Response<Body>, Infallible> {
    let (parts, _) = request.into_parts();
    let reply = match &origin.settings.ui {
        Some(ui) => ui.respond(&origin, &parts).await,
        None => respond_unrouted(&origin.settings, &parts, parts.uri.path()),
    };
    Ok(reply.map(Body::new))
}

impl Ui {
    async fn respond(&self, origin: &Origin, parts: &Parts) -> Response {
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            let headers = HeaderMap::from_iter([(header::ALLOW, HeaderValue::from_static("GET,HEAD"))]);
            let text = format!("method {} not allowed", parts.method);
            return finish(ApiResponse::text(StatusCode::METHOD_NOT_ALLOWED, text), headers);
        }
        // `index.html` must be rendered with its location and settings, never served as is.
        let relative =
            self.relative_path(parts.uri.path()).filter(|relative| *relative != "index.html").unwrap_or_default();
        let config = origin.agent.config();
        let scripts = &config.ui_config.metrics_provider_files;
        let is_provider_scripts = relative == tribune_ui::SCRIPTS && !scripts.is_empty();
        let found = match self.files.find(&unescape(relative)).await {
            _ if is_provider_scripts => tribune_ui::scripts(scripts).await,
            None => self.files.page(relative, &self.settings(&config)).await,
            found => found,
        };
        let Some(file) = found else {
            return finish(ApiResponse::text(StatusCode::NOT_FOUND, NO_PAGE), HeaderMap::new());
        };
        let mut headers = headers(&origin.settings, &file);
        if matches_etag(&parts.headers, &file.etag) {
            return finish(ApiResponse::empty(StatusCode::NOT_MODIFIED), headers);
        }
        let body = match file.gzip {
            Some(gzip) if accepts_gzip(&parts.headers) => {
                headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
                gzip
            }
            _ => file.body,
        };
        // Embedded files use no heap memory, however slowly the client reads.
        let is_embedded = self.files == Files::Embedded && !is_provider_scripts;
        let body = if is_embedded { Ok(body) } else { origin.client.response_budget.charge(body, true) };
        match body {
            Ok(body) => {
                let content_type = Some(HeaderValue::from_static(file.content_type));
                finish(ApiResponse { content_type, ..ApiResponse::encoded(body) }, headers)
            }
            Err(error) => finish(ApiResponse::text(errors::status(&error), error.message), HeaderMap::new()),
        }
    }
}

/// Returns the headers for a UI file. Configured response headers take precedence.
fn headers(settings: &Settings, file: &File) -> HeaderMap {
    let defaults = tribune_ui::HEADERS
        .into_iter()
        .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
    let mut headers: HeaderMap = defaults.filter(|(name, _)| !settings.response_headers.contains_key(name)).collect();
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    if let Ok(etag) = HeaderValue::from_str(&file.etag) {
        headers.insert(header::ETAG, etag);
    }
    headers
}

/// Returns whether `If-None-Match` contains this ETag.
fn matches_etag(headers: &HeaderMap, etag: &str) -> bool {
    let values = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|tags| tags.split(',')).any(|tag| tag.trim() == etag)
}

/// Responds to a decoded path that matches neither an endpoint nor the UI.
pub fn respond_unrouted(settings: &Settings, parts: &Parts, path: &str) -> Response {
    let text = |text: &'static str| ApiResponse {
        status: StatusCode::OK,
        content_type: Some(TEXT),
        payload: Payload::Whole(Bytes::from_static(text.as_bytes())),
        gzipped: false,
    };
    let reply = match (path, &settings.ui) {
        // Relative, so that it works behind a reverse proxy that adds a path prefix.
        ("/", Some(ui)) => return redirect(parts, &ui.path[1..]),
        ("/", None) => text(tribune_ui::DISABLED),
        ("/robots.txt", Some(_)) => text(tribune_ui::ROBOTS),
        (path, Some(ui)) if ui.path.strip_suffix('/') == Some(path) => {
            return redirect(parts, &ui.path[ui.parent().len()..]);
        }
        _ => ApiResponse::text(StatusCode::NOT_FOUND, routes::unknown_path(path)),
    };
    finish(reply, HeaderMap::new())
}
