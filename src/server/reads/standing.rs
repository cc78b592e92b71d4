//! Answers that still stand: who has kept one asks here whether it may be given again, instead of asking for a new one.
//!
//! All that decides about a read is looked at each time: who answers it, the lease, the caller's permissions, the rows that were read. Only
//! what would come out the same is spared. Whatever is not plain gets no answer here and goes the usual way, refusals too.

use super::blocking::{Evaluated, Use};
use super::{AnyRead, Body, options_of};
use crate::Server;
use crate::endpoint::ReadResponse;
use crate::routing::forward::Addressed;
use std::sync::Arc;
use tribune_acl::Authorizer;
use tribune_types::{QueryMeta, QueryOptions};

/// The answer to a read with all that it depends on.
pub struct Standing {
    read: Box<dyn AnyRead>,
    authorizer: Authorizer,
    result: Arc<Evaluated>,
}

impl Standing {
    /// The secret of who asked.
    pub fn token(&self) -> &str {
        &self.read.options().token
    }

    /// Bytes of the body that it keeps.
    pub fn weight(&self) -> usize {
        self.result.value.weight()
    }
}

impl Server {
    /// Answers a read if that takes neither a wait nor work to speak of, and gives what [`Server::repeat`] needs.
    pub fn answer_standing(&self, read: &dyn AnyRead) -> Option<(ReadResponse<Body>, Standing)> {
        let options = read.options();
        let plain = options.min_query_index == 0 && read.is_shareable();
        if !plain || !self.is_open_for(read) {
            return None;
        }
        let mut read = read.boxed();
        if read.address(self) {
            return None;
        }
        let authorizer = self.resolve_local(&options.token).ok()??;
        let result = if read.info().cheap {
            Arc::new(read.evaluate(self, &authorizer, Use::Watched).ok()?)
        } else {
            let mut shared = read.clone();
            options_of(shared.options_mut());
            self.inner.cache.entry(&authorizer, shared).current()?
        };
        let response =
            Some(self.build_response(&result, options)).filter(|response| is_fresh(&response.meta, options))?;
        let standing = Standing { read, authorizer, result };
        count(&standing);
        Some((response, standing))
    }

    /// What an answer says about itself now, if asking anew would bring the same body with the same index. It then counts as answered.
    pub fn repeat(&self, standing: &Standing) -> Option<QueryMeta> {
        let Standing { read, authorizer, result } = standing;
        let options = read.options();
        // the lease before the rows, as for any read
        let stands = self.is_open_for(&**read)
            && result.watch.is_current()
            && self.resolve_local(&options.token).ok()?? == *authorizer;
        let meta = stands.then(|| self.meta(result.index, result.filtered, &options.token));
        meta.filter(|meta| is_fresh(meta, options)).inspect(|_| count(standing))
    }

    fn is_open_for(&self, read: &dyn AnyRead) -> bool {
        !self.inner.limiter.is_active() && self.serves_immediately(Addressed::read(read))
    }
}

/// The answer is not older than its asker allows.
fn is_fresh(meta: &QueryMeta, options: &QueryOptions) -> bool {
    options.max_stale_duration.0 <= 0 || meta.last_contact <= options.max_stale_duration
}

fn count(standing: &Standing) {
    Addressed::read(&*standing.read).count();
    standing.read.count(standing.result.empty);
}
