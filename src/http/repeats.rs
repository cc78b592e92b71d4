//! Requests that were made before, letter by letter, and whose answers still stand: they get them again without being taken apart.
//!
//! Most of what a server is asked it has been asked a moment ago. Whether an answer stands is not decided here: the server looks at lease,
//! permissions and rows for every request ([`Agent::repeat`](tribune_agent::Agent::repeat)).

use crate::call::{Call, contact_headers};
use crate::middleware::layers::{InfallibleService, Inner, Request, Response, Timing};
use crate::middleware::response_budget;
use crate::response::Payload;
use crate::routes::{self, Route};
use crate::transport::clients::Origin;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use foldhash::HashMap;
use foldhash::quality::RandomState;
use futures::future::{Either, ready};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use parking_lot::RwLock;
use smallvec::SmallVec;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;
use tower::{ServiceExt, service_fn};
use tribune_server::{AnyRead, Encoded, Standing};
use tribune_telemetry::audit::{self, EventType};
use tribune_telemetry::metrics::Counter;
use tribune_types::QueryMeta;

/// Memory of all that is kept, bytes. What comes when it is taken goes the usual way.
const ROOM: usize = 8 << 20;

/// Memory of one answer beside its body and the words of its request, bytes.
const OVERHEAD: usize = 2 << 10;

/// Longest address and headers of a request whose answer is kept, bytes.
const LONGEST: usize = 1 << 10;

/// After this time all is forgotten: that makes room for what is asked now, and costs each answer one usual request.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// Requests that are remembered as having come once.
const SEEN: usize = 16 << 10;

static REPEATED: Counter = Counter::new("http.repeated");

/// The address and all headers of a request: nobody has to know which of them matter.
type Wording = SmallVec<[u8; 256]>;

fn wording(uri: &Uri, headers: &HeaderMap) -> Option<Wording> {
    let mut wording = Wording::new();
    // a line break is in none of the parts
    let mut add = |part: &[u8]| {
        (wording.len() + part.len() < LONGEST).then(|| {
            wording.extend_from_slice(part);
            wording.push(b'\n');
        })
    };
    add(uri.path_and_query()?.as_str().as_bytes())?;
    for (name, value) in headers {
        add(name.as_ref())?;
        add(value.as_bytes())?;
    }
    Some(wording)
}

/// Why a request got its answer. It goes with the answer from the endpoint to [`kept`].
pub struct Grounds {
    wording: Box<[u8]>,
    route: &'static Route,
    standing: Standing,
    meta: QueryMeta,
    /// The request brought no token, and the agent's default one may be another by now.
    by_default: bool,
}

/// An answer as it went out.
struct Kept {
    grounds: Arc<Grounds>,
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl Kept {
    /// Its memory at most, bytes: texts are there as they came, and as what was made of them.
    fn weight(&self) -> usize {
        OVERHEAD + 8 * self.grounds.wording.len() + self.grounds.standing.weight() + self.body.len()
    }
}

/// The answers that may be given again.
pub struct Repeats {
    table: RwLock<Table>,
    /// A part of the hash of recent requests, at a place that another part tells: what comes only once takes neither room nor work.
    seen: Box<[AtomicU16]>,
    hasher: RandomState,
}

impl Default for Repeats {
    fn default() -> Self {
        let seen = std::iter::repeat_with(AtomicU16::default).take(SEEN).collect();
        Repeats { table: RwLock::default(), seen, hasher: RandomState::default() }
    }
}

#[derive(Default)]
struct Table {
    answers: HashMap<Box<[u8]>, Kept>,
    bytes: usize,
}

impl Repeats {
    /// The request has come before, and there is room for its answer.
    fn wants(&self, wording: &Wording) -> bool {
        let hash = self.hasher.hash_one(wording);
        let (place, mark) = ((hash >> 32) as usize % SEEN, hash as u16);
        self.seen[place].swap(mark, Relaxed) == mark && self.table.read().bytes < ROOM
    }

    fn keep(self: &Arc<Repeats>, kept: Kept) {
        let mut table = self.table.write();
        if table.answers.is_empty() {
            let repeats = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(KEPT_FOR).await;
                // dropped when the lock is free again
                let _forgotten = std::mem::take(&mut *repeats.table.write());
            });
        }
        table.bytes += kept.weight();
        let outdated = table.answers.insert(kept.grounds.wording.clone(), kept);
        table.bytes -= outdated.as_ref().map_or(0, Kept::weight);
    }
}

/// Each read is written down, by a layer that a repeated one does not pass.
fn is_audited() -> bool {
    audit::current().is_some_and(|auditor| auditor.logs_start(EventType::Http, false))
}

/// Answers the read of a call so that the answer can be kept, where that is possible.
pub fn answer(call: &Call<'_>, read: &dyn AnyRead) -> Option<(Encoded, Arc<Grounds>)> {
    let options = read.options();
    let plain = call.body.is_none() && options.min_query_index == 0 && !options.use_cache;
    if !plain || !call.route.has(routes::REPEATS) || call.agent.server().is_none() {
        return None;
    }
    let wording = wording(&call.parts.uri, &call.parts.headers).filter(|wording| call.origin.repeats.wants(wording))?;
    let (answer, standing) = call.agent.query_revalidatable(read)?;
    let by_default = call.settings.acl_enabled && call.own_token().is_none();
    let (route, meta) = (call.route, answer.meta.clone());
    let grounds = Grounds { wording: wording.into_boxed_slice(), route, standing, meta, by_default };
    Some((answer.map(tribune_server::Body::into_bytes), Arc::new(grounds)))
}

/// Keeps the answers that come with their [`Grounds`]. Large ones are counted until they are read, and so are not kept.
pub fn kept(inner: impl Inner, repeats: Arc<Repeats>) -> impl Inner {
    inner.map_response(move |mut answer: Response| {
        if let Some(grounds) = answer.extensions_mut().remove::<Arc<Grounds>>()
            && let (status @ (StatusCode::OK | StatusCode::NOT_FOUND), Payload::Whole(body)) =
                (answer.status(), answer.body())
            && body.len().max(grounds.standing.weight()) <= response_budget::SMALL
        {
            repeats.keep(Kept { grounds, status, headers: answer.headers().clone(), body: body.clone() });
        }
        answer
    })
}

/// Gives kept answers again.
pub fn repeated(
    mut inner: impl InfallibleService<Body, Body>,
    origin: Arc<Origin>,
) -> impl InfallibleService<Body, Body> {
    service_fn(move |request: Request| match again(&origin, &request) {
        Some(answer) => Either::Left(ready(Ok(answer.map(Body::new)))),
        None => Either::Right(inner.call(request)),
    })
}

fn again(origin: &Arc<Origin>, request: &Request) -> Option<Response> {
    if request.method() != Method::GET || !request.body().is_end_stream() {
        return None;
    }
    let wording = wording(request.uri(), request.headers())?;
    let table = origin.repeats.table.read();
    let Kept { grounds, status, headers, body } = table.answers.get(&wording[..])?;
    let timing = Timing::begin(grounds.route, request, origin);
    if is_audited() || (grounds.by_default && origin.agent.tokens().default() != grounds.standing.token()) {
        return None;
    }
    let meta = origin.agent.repeat(&grounds.standing)?;
    let mut answer = Response::new(Payload::Whole(body.clone()));
    (*answer.status_mut(), *answer.headers_mut()) = (*status, headers.clone());
    if meta != grounds.meta {
        contact_headers(answer.headers_mut(), &meta);
    }
    // the log may take its time
    drop(table);
    REPEATED.add(1);
    timing.end();
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderName;
    use std::collections::HashSet;

    fn of(target: &str, headers: &[(&'static str, &str)]) -> Option<Wording> {
        let header =
            |(name, value): &(&'static str, &str)| (HeaderName::from_static(name), value.parse().expect("a value"));
        wording(&target.parse().expect("an address"), &headers.iter().map(header).collect())
    }

    #[test]
    fn requests_that_differ_anywhere_are_told_apart_and_long_ones_are_not_kept() {
        let requests = [
            of("/a", &[]),
            of("/a?b", &[]),
            of("/a", &[("b", "")]),
            of("/a", &[("b", "cd")]),
            of("/a", &[("bc", "d")]),
            of("/a", &[("b", "c"), ("b", "d")]),
            of("/a", &[("b", "d"), ("b", "c")]),
        ];
        assert_eq!(requests.iter().flatten().collect::<HashSet<_>>().len(), requests.len());
        assert_eq!(of("/a", &[("b", &"c".repeat(LONGEST))]), None);
    }
}
