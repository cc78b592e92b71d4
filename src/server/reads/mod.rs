//! The read path. An [`AnyRead`] is evaluated once for all concurrent identical requests, blocks
//! until its result changes if it is a blocking query, and is served from cache while the state
//! that it read is unchanged.

pub mod any_read;
pub mod blocking;
pub mod costly;
mod shared;
mod single_flight;
mod standing;

pub use any_read::{AnyRead, Body};
pub use shared::Cache;
pub use single_flight::SingleFlight;
pub use standing::Standing;

use crate::Server;
use crate::endpoint::{Answer, Encoded, Encoding, Endpoint, Found, ReadEndpoint, Shared};
use blocking::{Asking, Evaluated, Use};
use futures::future::{BoxFuture, ready};
use shared::Entry;
use std::sync::Arc;
use tribune_acl::Authorizer;
use tribune_filter::is_costly;
use tribune_types::requests::ReadReply;
use tribune_types::{QueryOptions, Result};

impl Server {
    /// Serves a read locally or forwards it. Identical reads share one evaluation and one body.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::call`].
    pub fn ask(&self, read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<Answer<Body>>> {
        match self.limit(read.about().name, None) {
            Ok(()) => self.answer_anywhere(read),
            Err(refused) => Box::pin(ready(Err(refused))),
        }
    }

    /// Calls a read method and encodes its reply. Identical reads share one evaluation and one
    /// body.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::call`].
    pub async fn call_encoded<M: ReadEndpoint>(&self, args: M::Args, encoding: &Encoding<M::Reply>) -> Result<Encoded> {
        Ok(self.ask(any_read::encoded::<M>(args, encoding)).await?.map(Body::into_bytes))
    }

    /// Calls a read method. Identical reads share one evaluation and one reply, so the metadata is
    /// set on the response and not in the reply.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::call`].
    pub async fn call_shared<M: ReadEndpoint>(&self, args: M::Args) -> Result<Shared<M::Reply>> {
        Ok(self.ask(any_read::typed::<M>(args)).await?.map(Body::into_reply))
    }

    /// Serves a read from the shared result cache, evaluating it on a miss.
    pub(crate) async fn answer_here(&self, mut read: Box<dyn AnyRead>) -> Result<Answer<Body>> {
        let shareable = read.is_shareable() && (!read.about().cheap || read.options().min_query_index > 0);
        let options = options_of(read.options_mut());
        if !shareable {
            return self.answer_alone(&*read, &options).await;
        }
        let asker = Asker::new(self, &options).await?;
        let entry = self.inner.cache.entry(&asker.authorizer, read);
        let mut together = Together { asker, entry };
        let result = blocking::run(self, &options, &mut together).await?;
        if !together.asker.is_still(&options).await? {
            return self.answer_again(together.entry.read(), options.clone()).await;
        }
        together.entry.read().count(result.empty);
        Ok(self.answer(&result, &options))
    }

    /// Evaluates a read for a single caller. `options` have been split off the request.
    async fn answer_alone(&self, read: &dyn AnyRead, options: &QueryOptions) -> Result<Answer<Body>> {
        let usage = if options.min_query_index == 0 { Use::Once } else { Use::Watched };
        let mut alone = Alone { asker: Asker::new(self, options).await?, read, usage };
        let result = blocking::run(self, options, &mut alone).await?;
        if !alone.asker.is_still(options).await? {
            return self.answer_again(read, options.clone()).await;
        }
        read.count(result.empty);
        Ok(self.answer(&result, options))
    }

    /// Repeats a read without blocking, after the caller's permissions changed during the wait.
    fn answer_again(&self, read: &dyn AnyRead, options: QueryOptions) -> BoxFuture<'_, Result<Answer<Body>>> {
        let mut read = read.boxed();
        let filter = std::mem::take(&mut read.options_mut().filter);
        *read.options_mut() = QueryOptions { filter, min_query_index: 0, ..options };
        Box::pin(async move { self.answer_here(read).await })
    }

    fn answer(&self, result: &Evaluated, options: &QueryOptions) -> Answer<Body> {
        Answer {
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

    fn fit_primary(args: &mut Self::Args) {
        M::reads_fit_primary(args);
    }

    fn serve(server: &Server, args: Self::Args) -> BoxFuture<'_, Result<Self::Reply>> {
        Box::pin(async move {
            let mut read = any_read::typed::<M>(args);
            let options = options_of(read.options_mut());
            let answer = server.answer_alone(&*read, &options).await?;
            let mut reply = Arc::unwrap_or_clone(answer.body.into_reply::<M::Reply>());
            *reply.meta_mut() = answer.meta;
            Ok(reply)
        })
    }
}

/// Takes the options out of a read request, all but the filter, which belongs to the query.
fn options_of(place: &mut QueryOptions) -> QueryOptions {
    let filter = std::mem::take(&mut place.filter);
    std::mem::replace(place, QueryOptions { filter, ..QueryOptions::default() })
}

/// A query whose results are shared with identical queries.
struct Together<'a> {
    asker: Asker<'a>,
    entry: Arc<Entry>,
}

impl Together<'_> {
    /// Switches to the cache entry for the caller's current permissions, which may have changed.
    /// Errors name this caller.
    fn follow(&mut self) -> Result<()> {
        let cache = &self.asker.server.inner.cache;
        let authorizer = self.asker.now()?;
        if authorizer != self.entry.authorizer() {
            self.entry = cache.entry(authorizer, self.entry.read().boxed());
        }
        Ok(())
    }
}

impl Asking for Together<'_> {
    fn is_costly(&self) -> bool {
        let read = self.entry.read();
        is_costly(&read.options().filter) || self.asker.server.inner.cache.is_large(read.about().name)
    }

    fn known(&mut self) -> Result<Option<Arc<Evaluated>>> {
        self.follow()?;
        Ok(self.entry.current())
    }

    fn evaluate(&mut self) -> Result<Arc<Evaluated>> {
        self.follow()?;
        let (server, authorizer) = (self.asker.server, &self.asker.authorizer);
        server.inner.cache.get(&self.entry, || self.entry.read().evaluate(server, authorizer, Use::Watched))
    }
}

/// A query whose results are not shared.
struct Alone<'a> {
    asker: Asker<'a>,
    read: &'a dyn AnyRead,
    usage: Use,
}

impl Asking for Alone<'_> {
    fn is_costly(&self) -> bool {
        is_costly(&self.read.options().filter)
    }

    fn known(&mut self) -> Result<Option<Arc<Evaluated>>> {
        Ok(None)
    }

    fn evaluate(&mut self) -> Result<Arc<Evaluated>> {
        let server = self.asker.server;
        self.read.evaluate(server, self.asker.now()?, self.usage).map(Arc::new)
    }
}

/// A caller and its current permissions, which can change while a blocking query waits.
struct Asker<'a> {
    server: &'a Server,
    token: &'a str,
    authorizer: Authorizer,
    resolved_now: bool,
}

impl<'a> Asker<'a> {
    async fn new(server: &'a Server, options: &'a QueryOptions) -> Result<Asker<'a>> {
        let authorizer = server.resolve(&options.token).await?;
        // A blocking query resolves the token again once the ACL watch is in place.
        Ok(Asker { server, token: &options.token, authorizer, resolved_now: options.min_query_index == 0 })
    }

    /// Returns whether remotely resolved permissions are unchanged after a wait. [`blocking::run`]
    /// handles locally resolved ones.
    async fn is_still(&self, options: &QueryOptions) -> Result<bool> {
        let told = options.min_query_index > 0 && self.server.resolve_here(self.token)?.is_none();
        Ok(!told || self.server.resolve(self.token).await? == self.authorizer)
    }

    /// Returns the current permissions. Remotely resolved ones are not refreshed during a wait.
    fn now(&mut self) -> Result<&Authorizer> {
        if !std::mem::take(&mut self.resolved_now)
            && let Some(authorizer) = self.server.resolve_here(self.token)?
        {
            self.authorizer = authorizer;
        }
        Ok(&self.authorizer)
    }
}
