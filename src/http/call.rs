//! The per-request context of a handler: parameters, path argument, token, body and response
//! headers.

use crate::Settings;
use crate::decode::{self, shape::FieldType};
use crate::encodings::Encodings;
use crate::endpoints::translate::translate;
use crate::json::Style;
use crate::middleware::layers::accepts_gzip;
use crate::middleware::upload::{BODY_LIMIT, SMALL_BODY_BYTES, Upload};
use crate::params::{self, Params, unescape};
use crate::response::ApiResponse;
use crate::routes::{self, Route};
use crate::transport::clients::Origin;
use bytes::{Bytes, BytesMut};
use futures::TryFutureExt;
use futures::future::{BoxFuture, MapOk};
use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::{Borrow, Cow};
use std::sync::Arc;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_agent::Agent;
use tribune_agent::cache::Hit;
use tribune_config::RuntimeConfig;
use tribune_filter::{Filter, Filterable};
use tribune_messages::requests::{ReadRequest, Request, reported_index};
use tribune_rpc::{Method, Share};
use tribune_server::{
    AnyRead, Body, Encoded, Encoding, ReadEndpoint, ReadResponse as ServerResponse, Shared, any_read, with_filter,
};
use tribune_telemetry::limits;
use tribune_types::{Error, QueryMeta, QueryOptions, QuerySource, Result};

/// The ACL token header.
pub static TOKEN: HeaderName = HeaderName::from_static("x-consul-token");
/// The blocking query index of a response.
pub static INDEX: HeaderName = HeaderName::from_static("x-consul-index");
/// Explains a status code.
pub static REASON: HeaderName = HeaderName::from_static("x-consul-reason");
/// Whether the responding server knows a leader.
static KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
/// Milliseconds since the responding server last heard from the leader.
static LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
static EFFECTIVE_CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
static QUERY_BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
static FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");
static CACHE: HeaderName = HeaderName::from_static("x-cache");
static AGE: HeaderName = HeaderName::from_static("age");

/// Typical number of headers in the response to a read.
const RESPONSE_HEADER_CAPACITY: usize = 12;

/// Maximum length of the path and query of a `?cached` request, in bytes. The cache retains the
/// arguments of each entry.
const MAX_CACHED_TARGET_BYTES: usize = 4 << 10;

const TOO_MANY_BODIES: &str = "Too many request bodies in flight, please try again later";

/// A pending read that resolves to a response.
pub type ReadFuture<'c> = MapOk<BoxFuture<'c, Result<Encoded>>, fn(Encoded) -> ApiResponse>;

/// Returns the name of a read's consistency mode, as response headers report it.
pub fn consistency(options: &QueryOptions) -> &'static str {
    match (options.allow_stale, options.require_consistent) {
        (true, _) => "stale",
        (_, true) => "consistent",
        _ => "leader",
    }
}

/// A request with its context.
pub struct Call<'a> {
    /// The connection that the request arrived on.
    pub origin: &'a Origin,
    /// The agent.
    pub agent: &'a Agent,
    /// Settings of the API.
    pub settings: &'a Settings,
    /// The matched route.
    pub route: &'static Route,
    /// Method, URI and headers.
    pub parts: &'a Parts,
    /// Query parameters.
    pub params: Params<'a>,
    /// The decoded path after the route's prefix.
    pub rest: &'a str,
    /// The body, until it is read.
    pub body: Option<Upload>,
    /// The body's share of the request body memory budget, held until the response is ready.
    budget_share: Option<Share>,
    /// Response headers. They are sent even if the handler fails.
    pub headers: HeaderMap,
    /// Query options, parsed if the route has [`routes::READ`].
    pub options: QueryOptions,
    /// JSON layout.
    pub style: Style,
    /// Whether the client accepts gzip.
    pub gzip: bool,
}

impl<'a> Call<'a> {
    /// Creates the context without the body. Returns `None` if the query string is malformed.
    pub fn new(origin: &'a Origin, route: &'static Route, parts: &'a Parts, rest: &'a str) -> Option<Call<'a>> {
        let params = Params::parse(parts.uri.query())?;
        let style = match (params.has("pretty"), origin.settings.dev) {
            (true, _) => Style::Pretty,
            (false, true) => Style::Indented,
            (false, false) => Style::Compact,
        };
        Some(Call {
            origin,
            agent: &origin.agent,
            settings: &origin.settings,
            route,
            parts,
            params,
            rest,
            body: None,
            budget_share: None,
            headers: HeaderMap::new(),
            options: QueryOptions::default(),
            style,
            gzip: accepts_gzip(&parts.headers),
        })
    }

    /// Returns the agent's current configuration.
    pub fn config(&self) -> Arc<RuntimeConfig> {
        self.agent.config()
    }

    /// Returns the HTTP method.
    pub fn method(&self) -> &str {
        self.parts.method.as_str()
    }

    /// Returns the caller's token from the query parameter, the token header, the bearer header or
    /// the agent's default, in that order. Empty if ACLs are disabled, so that identical reads can
    /// share a response.
    pub fn token(&self) -> String {
        if !self.settings.acl_enabled {
            return String::new();
        }
        let header = |name: &HeaderName| self.parts.headers.get(name).and_then(|value| value.to_str().ok());
        let bearer = || {
            let mut fields = header(&hyper::header::AUTHORIZATION)?.split_whitespace();
            fields.next().filter(|scheme| scheme.eq_ignore_ascii_case("bearer"))?;
            fields.next()
        };
        let supplied = self.params.get("token").filter(|token| !token.is_empty());
        let supplied = supplied.or_else(|| header(&TOKEN).filter(|token| !token.is_empty())).or_else(bearer);
        supplied.map_or_else(|| self.agent.tokens().default(), str::to_owned)
    }

    /// Resolves the caller's token.
    ///
    /// # Errors
    /// Returns `ACL not found` or another resolution error.
    pub async fn authorizer(&self) -> Result<Authorizer> {
        self.agent.resolve(&self.token()).await
    }

    /// Requires the caller to have a permission.
    ///
    /// # Errors
    /// Returns `Permission denied...` or an error of [`Call::authorizer`].
    pub async fn require(&self, resource: Resource, access: Access, name: &str) -> Result<()> {
        self.authorizer().await?.check(resource, access, name)
    }

    /// Sets the header that reports results filtered by ACLs, except for anonymous callers.
    pub fn set_filtered(&mut self, filtered: bool) {
        if filtered && !self.token().is_empty() {
            self.headers.insert(FILTERED.clone(), HeaderValue::from_static("true"));
        }
    }

    /// Returns the target datacenter, or an empty string for the local one.
    pub fn datacenter(&self) -> String {
        let datacenter = self.params.datacenter();
        if datacenter == self.settings.datacenter { String::new() } else { datacenter.to_owned() }
    }

    /// Returns the query options with the caller's token.
    pub fn read_options(&self) -> QueryOptions {
        QueryOptions { token: self.token(), ..self.options.clone() }
    }

    /// Returns the query source from `?near=`.
    pub fn source(&self) -> QuerySource {
        match self.params.text("near") {
            "" => QuerySource::default(),
            node => QuerySource {
                datacenter: self.settings.datacenter.clone(),
                node: if node == "_agent" { self.settings.node_name.clone() } else { node.to_owned() },
                ..QuerySource::default()
            },
        }
    }

    /// Returns the path argument.
    ///
    /// # Errors
    /// Returns 400 with the message `missing` if it is empty.
    pub fn argument(&self, missing: &str) -> Result<&'a str> {
        if self.rest.is_empty() { Err(Error::bad_request(missing)) } else { Ok(self.rest) }
    }

    /// Sets a response header. An invalid header value is dropped.
    pub fn set_header(&mut self, name: &HeaderName, value: &str) {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.insert(name.clone(), value);
        }
    }

    /// Sets the query metadata headers.
    pub fn set_meta(&mut self, meta: &QueryMeta) {
        // Allocate only now, so that a blocked query does not hold the memory.
        self.headers.reserve(RESPONSE_HEADER_CAPACITY);
        self.headers.insert(INDEX.clone(), HeaderValue::from(reported_index(meta.index)));
        self.set_contact(meta);
        self.headers.insert(QUERY_BACKEND.clone(), HeaderValue::from_static("blocking-query"));
        if meta.results_filtered_by_acls {
            self.headers.insert(FILTERED.clone(), HeaderValue::from_static("true"));
        }
    }

    /// Sets the known-leader and last-contact headers.
    pub fn set_contact(&mut self, meta: &QueryMeta) {
        let known_leader = HeaderValue::from_static(if meta.known_leader { "true" } else { "false" });
        self.headers.insert(KNOWN_LEADER.clone(), known_leader);
        let millis = meta.last_contact.0.max(0) / 1_000_000;
        self.headers.insert(LAST_CONTACT.clone(), HeaderValue::from(millis));
    }

    /// Sets the `X-Cache` and `Age` headers.
    pub fn set_cache(&mut self, hit: Hit) {
        self.headers.insert(CACHE.clone(), HeaderValue::from_static(if hit.age.is_some() { "HIT" } else { "MISS" }));
        if let Some(age) = hit.age {
            self.headers.insert(AGE.clone(), HeaderValue::from(age.as_secs_f64().round() as u64));
        }
    }

    /// Reports that the streaming backend served the read.
    pub fn set_streaming(&mut self) {
        self.headers.insert(QUERY_BACKEND.clone(), HeaderValue::from_static("streaming"));
    }

    /// Applies `?cached` and `Cache-Control` to `options` (`spec/http-api.md` 1.11).
    ///
    /// # Errors
    /// Returns 400 `Invalid Cache-Control header.` if the header is malformed.
    pub fn cache_options(&self, options: &mut QueryOptions) -> Result<()> {
        let control = self.parts.headers.get(hyper::header::CACHE_CONTROL).and_then(|value| value.to_str().ok());
        let directives = params::cache_control(control.unwrap_or_default())?;
        let target_bytes = self.parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
        if self.params.has("cached") && self.settings.use_cache && target_bytes <= MAX_CACHED_TARGET_BYTES {
            options.use_cache = true;
            (options.max_age, options.must_revalidate, options.stale_if_error) = directives;
        }
        Ok(())
    }

    /// Removes the query metadata headers, which some not-found responses omit.
    pub fn clear_meta(&mut self) {
        for name in [&INDEX, &KNOWN_LEADER, &LAST_CONTACT, &QUERY_BACKEND, &FILTERED] {
            self.headers.remove(name);
        }
    }

    /// Sets the effective consistency header. See [`consistency`].
    pub fn set_effective_consistency(&mut self, mode: &'static str) {
        self.headers.insert(EFFECTIVE_CONSISTENCY.clone(), HeaderValue::from_static(mode));
    }

    /// Executes and encodes a read, and sets the query metadata headers. The future is as small as
    /// possible because very many blocking queries may be pending.
    ///
    /// # Errors
    /// Returns the endpoint's error. Routes with [`routes::META`] then send zeroed metadata.
    pub fn fetch<'c, M>(
        &'c mut self,
        args: M::Args,
        encodings: &'c Encodings<M::Reply>,
    ) -> BoxFuture<'c, Result<Encoded>>
    where
        M: ReadEndpoint,
        <M as Method>::Args: ReadRequest,
    {
        let options = args.options();
        let mode = self.route.has(routes::EFFECTIVE).then(|| consistency(options));
        let encoding = encodings.select(self.style, self.gzip);
        if M::CACHED && options.use_cache {
            return Box::pin(async move {
                let result = self.cached::<M>(args, encoding).await;
                self.set_result_headers(result, mode)
            });
        }
        if self.translates(args.datacenter()) {
            let read = any_read::typed::<M>(args);
            return Box::pin(async move {
                let result =
                    self.query(read).await.and_then(|response| translated(response.map(Body::into_reply), encoding));
                self.set_result_headers(result, mode)
            });
        }
        self.fetch_encoded(any_read::encoded::<M>(args, encoding), mode)
    }

    fn fetch_encoded(&mut self, read: Box<dyn AnyRead>, mode: Option<&'static str>) -> BoxFuture<'_, Result<Encoded>> {
        Box::pin(async move {
            let result = self.query(read).await.map(|response| response.map(Body::into_bytes));
            self.set_result_headers(result, mode)
        })
    }

    /// Sets the response headers for the result of a read.
    fn set_result_headers(&mut self, result: Result<Encoded>, mode: Option<&'static str>) -> Result<Encoded> {
        match &result {
            Ok(encoded) => {
                self.set_meta(&encoded.meta);
                if let Some(mode) = mode {
                    self.set_effective_consistency(mode);
                }
            }
            Err(_) if self.route.has(routes::META) => self.set_meta(&QueryMeta::default()),
            Err(_) => {}
        }
        result
    }

    /// Executes a read, and repeats it without `stale` if the result exceeds the maximum staleness.
    async fn query(&self, read: Box<dyn AnyRead>) -> Result<ServerResponse<Body>> {
        let options = read.options();
        let max_stale = if options.allow_stale { options.max_stale_duration.0 } else { 0 };
        let retry = (max_stale > 0).then(|| read.clone());
        let response = self.agent.query(read).await?;
        match retry {
            Some(mut retry) if response.meta.last_contact.0 > max_stale => {
                retry.options_mut().allow_stale = false;
                self.agent.query(retry).await
            }
            _ => Ok(response),
        }
    }

    /// Returns whether to translate addresses to their WAN form, which applies only to other
    /// datacenters.
    fn translates(&self, datacenter: &str) -> bool {
        self.settings.translate_wan_addrs && !datacenter.is_empty()
    }

    /// Reads through the agent's cache.
    async fn cached<M>(&mut self, args: M::Args, encoding: &Encoding<M::Reply>) -> Result<Encoded>
    where
        M: ReadEndpoint,
    {
        let translates = self.translates(args.datacenter());
        let (value, hit) = self.agent.cached::<M>(args).await?;
        self.set_cache(hit);
        if translates { translated(value.shared(), encoding) } else { value.encoded(encoding) }
    }

    /// Executes a read and responds with the encoded result, or 404 if nothing was found.
    ///
    /// # Errors
    /// Returns the same errors as [`Call::fetch`].
    pub fn read<'c, M>(&'c mut self, args: M::Args, encodings: &'c Encodings<M::Reply>) -> ReadFuture<'c>
    where
        M: ReadEndpoint,
        <M as Method>::Args: ReadRequest,
    {
        let to_response = |encoded: Encoded| {
            if encoded.not_found {
                ApiResponse::empty(StatusCode::NOT_FOUND)
            } else {
                ApiResponse::encoded(encoded.body)
            }
        };
        self.fetch::<M>(args, encodings).map_ok(to_response)
    }

    /// Retains the rows that match `?filter=`.
    ///
    /// # Errors
    /// Returns an error if the expression is invalid.
    pub async fn filter<T: Filterable, R: Borrow<T> + Send>(&self, rows: &mut Vec<R>) -> Result<()> {
        let expression = &self.options.filter;
        with_filter(expression, || Filter::<T>::parse(expression)?.retain(rows)).await
    }

    /// Responds with `value` as JSON in the requested layout.
    ///
    /// # Errors
    /// Returns the same errors as [`crate::json::to_bytes`].
    pub fn json<T: Serialize + ?Sized>(&self, value: &T) -> Result<ApiResponse> {
        ApiResponse::json(value, self.style)
    }

    /// Returns the request's `Content-Length`.
    pub fn content_length(&self) -> Option<u64> {
        self.parts.headers.get(hyper::header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
    }

    /// Returns whether the request has a body that is large or of unknown length.
    pub fn is_large(&self) -> bool {
        self.body.is_some() && self.content_length().is_none_or(|length| length > SMALL_BODY_BYTES as u64)
    }

    /// Reads the whole body. Callers with an unknown token may send only small bodies.
    ///
    /// # Errors
    /// Returns 413 above `limit` bytes, 403 for an unknown token, 400 if the client disconnects,
    /// 408 if it stalls, or 503 if the memory budget for all bodies is exhausted.
    pub async fn bytes(&mut self, limit: usize) -> Result<Bytes> {
        let Some(mut body) = self.body.take() else { return Ok(Bytes::new()) };
        let read = self.collect(&mut body, limit).await;
        if read.is_err() {
            // The rest of the body is drained after the response.
            self.body = Some(body);
        }
        read
    }

    /// Rejects unknown tokens, unless the request may target another datacenter.
    async fn reject_unknown_token(&self) -> Result<()> {
        if self.datacenter().is_empty() && !self.route.has(routes::CROSS_DC) {
            self.authorizer().await?;
        }
        Ok(())
    }

    async fn collect(&mut self, body: &mut Upload, limit: usize) -> Result<Bytes> {
        let announced = self.content_length().unwrap_or(0);
        let too_large = || {
            limits::HTTP_BODY_BYTES.exceeded();
            Error::with_status(413, format!("Request body too large, max size: {limit} bytes."))
        };
        if announced > limit as u64 {
            return Err(too_large());
        }
        if announced > SMALL_BODY_BYTES as u64 {
            self.reject_unknown_token().await?;
        }
        let mut first = Bytes::new();
        let mut rest = BytesMut::new();
        while let Some(data) = body.next().await? {
            let before = first.len().max(rest.len());
            let received = before + data.len();
            if received > limit {
                return Err(too_large());
            }
            if before <= SMALL_BODY_BYTES && received > SMALL_BODY_BYTES && announced <= SMALL_BODY_BYTES as u64 {
                self.reject_unknown_token().await?;
            }
            let share = self.budget_share.get_or_insert_with(|| Share::new(&self.origin.client.body_budget));
            if !share.resize(received) {
                return Err(Error::with_status(503, TOO_MANY_BODIES));
            }
            if before == 0 {
                first = data;
                continue;
            }
            if rest.is_empty() {
                rest.reserve((announced as usize).max(received));
                rest.extend_from_slice(&std::mem::take(&mut first));
            }
            rest.extend_from_slice(&data);
        }
        Ok(if rest.is_empty() { first } else { rest.freeze() })
    }

    /// Reads and decodes the JSON body.
    ///
    /// # Errors
    /// Returns 400 `Request decode failed: <reason>` or an error of [`Call::bytes`].
    pub async fn decode<T: DeserializeOwned + Default>(&mut self, kind: &FieldType) -> Result<T> {
        let body = self.bytes(BODY_LIMIT).await?;
        let decoded = decode::decode(&body, kind);
        decoded.map_err(|reason| Error::bad_request(format!("Request decode failed: {}", record_decode_limit(reason))))
    }

    /// Rejects Enterprise-only parameters and headers according to the route's flags
    /// (`spec/http-api.md` 1.14).
    ///
    /// # Errors
    /// Returns 400 if one is present.
    pub fn reject_enterprise(&self) -> Result<()> {
        static CASES: [(u16, &str, HeaderName, &str, &str); 2] = [
            (routes::NS, "ns", HeaderName::from_static("x-consul-namespace"), "X-Consul-Namespace", "Namespaces"),
            (
                routes::NS | routes::PARTITION,
                "partition",
                HeaderName::from_static("x-consul-partition"),
                "X-Consul-Partition",
                "Partitions",
            ),
        ];
        for (flags, param, header, header_name, plural) in &CASES {
            if !self.route.has(*flags) {
                continue;
            }
            let reject = |what: String| {
                Err(Error::bad_request(format!("Invalid {what} - {plural} are a Consul Enterprise feature")))
            };
            if !self.params.text(param).is_empty() {
                return reject(format!("query parameter: \"{param}\""));
            }
            if self.parts.headers.get(header).is_some_and(|value| !value.is_empty()) {
                return reject(format!("header: \"{header_name}\""));
            }
        }
        Ok(())
    }
}

/// Translates the addresses in a reply and encodes it.
fn translated<R: Clone + 'static>(response: Shared<R>, encoding: &Encoding<R>) -> Result<Encoded> {
    let mut reply = R::clone(&response.body);
    translate(&mut reply);
    let body = (encoding.encode)(&reply)?;
    Ok(response.map(|_| body))
}

/// Records a limit metric if the decode error is excessive depth or too many values. Returns
/// `reason` unchanged.
pub fn record_decode_limit(reason: String) -> String {
    match reason.as_str() {
        decode::TOO_DEEP => limits::HTTP_JSON_DEPTH.exceeded(),
        decode::TOO_MANY => limits::HTTP_JSON_VALUES.exceeded(),
        _ => {}
    }
    reason
}

/// Redacts the request's tokens from a log message, since some errors echo request parameters.
pub fn without_secrets<'t>(parts: &Parts, text: &'t str) -> Cow<'t, str> {
    let query = parts.uri.query().unwrap_or("");
    let query = query.split('&').chain(query.split(['&', ';'])).filter_map(|pair| pair.split_once('='));
    let params = query.filter(|(name, _)| unescape(name) == "token").flat_map(|(_, value)| {
        let decoded = unescape(value).into_owned();
        [value.to_owned(), decoded]
    });
    let headers = [&TOKEN, &hyper::header::AUTHORIZATION].into_iter().filter_map(|name| parts.headers.get(name));
    let headers = headers.filter_map(|value| Some(value.to_str().ok()?.rsplit(' ').next()?.to_owned()));
    let mut redacted = Cow::Borrowed(text);
    for secret in params.chain(headers).filter(|secret| !secret.is_empty() && text.contains(secret.as_str())) {
        redacted = Cow::Owned(redacted.replace(&secret, "<hidden>"));
    }
    redacted
}

/// Returns the URI with the token redacted, for logging.
pub fn redact(uri: &hyper::Uri) -> String {
    let path = match token_in_path(uri.path()) {
        Some(id) => format!("{TOKEN_PATH}<hidden>{}", &uri.path()[TOKEN_PATH.len() + id.len()..]),
        None => uri.path().to_owned(),
    };
    let Some(query) = uri.query() else { return path };
    let pairs: Vec<String> = query.split('&').map(redact_pair).collect();
    format!("{path}?{}", pairs.join("&"))
}

/// The path below which tokens are addressed by accessor ID.
const TOKEN_PATH: &str = "/v1/acl/token/";

/// Returns the token ID in a path. It should be an accessor ID, but may be a secret ID by mistake.
fn token_in_path(path: &str) -> Option<&str> {
    path.strip_prefix(TOKEN_PATH)?.split('/').next().filter(|id| !id.is_empty() && *id != "self")
}

/// Redacts a query parameter from `token=` on. Some clients separate parameters with `;`.
fn redact_pair(pair: &str) -> String {
    let mut start = 0;
    for part in pair.split(';') {
        if part.split_once('=').is_some_and(|(name, _)| unescape(name) == "token") {
            return format!("{}token=<hidden>", &pair[..start]);
        }
        start += part.len() + 1;
    }
    pair.to_owned()
}
