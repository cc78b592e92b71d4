//! The read path. An [`AnyRead`] is evaluated once for all concurrent identical requests, blocks
//! until its result changes if it is a blocking query, and is served from cache while the state
//! that it read is unchanged.

pub mod any_read;
pub mod blocking;
pub mod offload;
mod shared;
mod single_flight;

pub use any_read::{AnyRead, Body};
pub use shared::Cache;
pub use single_flight::SingleFlight;

use crate::Server;
use crate::endpoint::{Encoded, Encoding, Endpoint, Found, ReadEndpoint, ReadResponse, Shared};
use blocking::{Evaluated, Evaluator, Use};
use futures::future::{BoxFuture, ready};
use shared::Entry;
use std::sync::Arc;
use tribune_acl::Authorizer;
use tribune_filter::is_costly;
use tribune_messages::requests::ReadReply;
use tribune_types::{QueryOptions, Result};

impl Server {
    /// Serves a read locally or forwards it. Identical reads share one evaluation and one body.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::call`].
    pub fn call_read(&self, read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<ReadResponse<Body>>> {
        match self.limit(read.info().name, None) {
            Ok(()) => self.read_anywhere(read),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    /// Calls a read method and encodes its reply. Identical reads share one evaluation and one
    /// body.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::call`].
    pub async fn call_encoded<M: ReadEndpoint>(&self, args: M::Args, encoding: &Encoding<M::Reply>) -> Result<Encoded> {
        Ok(self.call_read(any_read::encoded::<M>(args, encoding)).await?.map(Body::into_bytes))
    }

    /// Calls a read method. Identical reads share one evaluation and one reply, so the metadata is
    /// set on the response and not in the reply.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::call`].
    pub async fn call_shared<M: ReadEndpoint>(&self, args: M::Args) -> Result<Shared<M::Reply>> {
        Ok(self.call_read(any_read::typed::<M>(args)).await?.map(Body::into_reply))
    }

    /// Serves a read from the shared result cache, evaluating it on a miss.
    pub(crate) async fn read_local(&self, mut read: Box<dyn AnyRead>) -> Result<ReadResponse<Body>> {
        let shareable = read.is_shareable();
        let options = take_options(read.options_mut());
        if !shareable {
            return self.read_unshared(&*read, &options).await;
        }
        let caller = Caller::new(self, &options).await?;
        let entry = self.inner.cache.entry(&caller.authorizer, read);
        let mut shared_read = SharedQuery { caller, entry };
        let result = blocking::run(self, &options, &mut shared_read).await?;
        if !shared_read.caller.is_unchanged(&options).await? {
            return self.retry_read(shared_read.entry.read(), options.clone()).await;
        }
        shared_read.entry.read().record_metrics(result.empty);
        Ok(self.build_response(&result, &options))
    }

    /// Evaluates a read for a single caller. `options` have been split off the request.
    async fn read_unshared(&self, read: &dyn AnyRead, options: &QueryOptions) -> Result<ReadResponse<Body>> {
        let usage = if options.min_query_index == 0 { Use::Once } else { Use::Watched };
        let mut unshared_read = UnsharedQuery { caller: Caller::new(self, options).await?, read, usage };
        let result = blocking::run(self, options, &mut unshared_read).await?;
        if !unshared_read.caller.is_unchanged(options).await? {
            return self.retry_read(read, options.clone()).await;
        }
        read.record_metrics(result.empty);
        Ok(self.build_response(&result, options))
    }

    /// Repeats a read without blocking, after the caller's permissions changed during the wait.
    fn retry_read(&self, read: &dyn AnyRead, options: QueryOptions) -> BoxFuture<'_, Result<ReadResponse<Body>>> {
        let mut read = read.boxed();
        let filter = std::mem::take(&mut read.options_mut().filter);
        *read.options_mut() = QueryOptions { filter, min_query_index: 0, ..options };
        Box::pin(async move { self.read_local(read).await })
    }

    fn build_response(&self, result: &Evaluated, options: &QueryOptions) -> ReadResponse<Body> {
        ReadResponse {
            meta: self.meta(result.index, result.filtered, &options.token),
            body: result.value.clone(),
            not_found: result.found != Found::Rows,
        }
    }
}

impl<M: ReadEndpoint> Endpoint for M {
    fn for_primary(server: &Server, args: &Self::Args) -> bool {
        M::reads_primary(server, args)
    }

    fn adjust_for_primary(args: &mut Self::Args) {
        M::adjust_read_for_primary(args);
    }

    fn serve(server: &Server, args: Self::Args) -> BoxFuture<'_, Result<Self::Reply>> {
        Box::pin(async move {
            let mut read = any_read::typed::<M>(args);
            let options = take_options(read.options_mut());
            let response = server.read_unshared(&*read, &options).await?;
            let mut reply = Arc::unwrap_or_clone(response.body.into_reply::<M::Reply>());
            *reply.meta_mut() = response.meta;
            Ok(reply)
        })
    }
}

/// Takes the options out of a read request, all but the filter, which belongs to the query.
fn take_options(options: &mut QueryOptions) -> QueryOptions {
    let filter = std::mem::take(&mut options.filter);
    std::mem::replace(options, QueryOptions { filter, ..QueryOptions::default() })
}

/// A query whose results are shared with identical queries.
struct SharedQuery<'a> {
    caller: Caller<'a>,
    entry: Arc<Entry>,
}

impl SharedQuery<'_> {
    /// Switches to the cache entry for the caller's current permissions, which may have changed.
    /// Errors name this caller.
    fn refresh_entry(&mut self) -> Result<()> {
        let cache = &self.caller.server.inner.cache;
        let authorizer = self.caller.current_authorizer()?;
        if authorizer != self.entry.authorizer() {
            self.entry = cache.entry(authorizer, self.entry.read().boxed());
        }
        Ok(())
    }
}

impl Evaluator for SharedQuery<'_> {
    fn is_costly(&self) -> bool {
        let read = self.entry.read();
        is_costly(&read.options().filter) || self.caller.server.inner.cache.is_large(read.info().name)
    }

    fn cached(&mut self) -> Result<Option<Arc<Evaluated>>> {
        self.refresh_entry()?;
        Ok(self.entry.current())
    }

    fn evaluate(&mut self) -> Result<Arc<Evaluated>> {
        self.refresh_entry()?;
        let (server, authorizer) = (self.caller.server, &self.caller.authorizer);
        server.inner.cache.get(&self.entry, || self.entry.read().evaluate(server, authorizer, Use::Watched))
    }
}

/// A query whose results are not shared.
struct UnsharedQuery<'a> {
    caller: Caller<'a>,
    read: &'a dyn AnyRead,
    usage: Use,
}

impl Evaluator for UnsharedQuery<'_> {
    fn is_costly(&self) -> bool {
        is_costly(&self.read.options().filter)
    }

    fn cached(&mut self) -> Result<Option<Arc<Evaluated>>> {
        Ok(None)
    }

    fn evaluate(&mut self) -> Result<Arc<Evaluated>> {
        let server = self.caller.server;
        self.read.evaluate(server, self.caller.current_authorizer()?, self.usage).map(Arc::new)
    }
}

/// A caller and its current permissions, which can change while a blocking query waits.
struct Caller<'a> {
    server: &'a Server,
    token: &'a str,
    authorizer: Authorizer,
    just_resolved: bool,
}

impl<'a> Caller<'a> {
    async fn new(server: &'a Server, options: &'a QueryOptions) -> Result<Caller<'a>> {
        let authorizer = server.resolve(&options.token).await?;
        // A blocking query resolves the token again once the ACL watch is in place.
        Ok(Caller { server, token: &options.token, authorizer, just_resolved: options.min_query_index == 0 })
    }

    /// Returns whether remotely resolved permissions are unchanged after a wait. [`blocking::run`]
    /// handles locally resolved ones.
    async fn is_unchanged(&self, options: &QueryOptions) -> Result<bool> {
        let is_remote = options.min_query_index > 0 && self.server.resolve_local(self.token)?.is_none();
        Ok(!is_remote || self.server.resolve(self.token).await? == self.authorizer)
    }

    /// Returns the current permissions. Remotely resolved ones are not refreshed during a wait.
    fn current_authorizer(&mut self) -> Result<&Authorizer> {
        if !std::mem::take(&mut self.just_resolved)
            && let Some(authorizer) = self.server.resolve_local(self.token)?
        {
            self.authorizer = authorizer;
        }
        Ok(&self.authorizer)
    }
}
