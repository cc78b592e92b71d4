//! Type-erased read requests.
//!
//! Methods differ in how they are evaluated, encoded and compared. Routing, blocking, sharing and
//! retrying are the same for all of them, so that code works on [`AnyRead`] and is compiled only
//! once.

use super::blocking::{Evaluated, Use, evaluate};
use crate::endpoint::{Encoding, Endpoint, ReadEndpoint, ReadResponse, ServedBy};
use crate::{Server, port::wire};
use bytes::Bytes;
use foldhash::quality::RandomState;
use std::any::{Any, TypeId};
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, LazyLock};
use tribune_acl::Authorizer;
use tribune_messages::requests::{ReadReply, ReadRequest, Request};
use tribune_types::{QueryOptions, Result};

/// A reply in the form in which it is cached and shared between identical requests.
#[derive(Clone)]
pub enum Body {
    /// The encoded reply.
    Encoded(Bytes),
    /// The typed reply.
    Typed(Arc<dyn Any + Send + Sync>),
}

impl Body {
    /// Wraps a typed reply.
    pub fn typed<R: Send + Sync + 'static>(reply: R) -> Body {
        Body::Typed(Arc::new(reply))
    }

    /// Estimates the memory use in bytes. A typed reply shares its rows with the state store, so
    /// only its own size counts.
    pub fn weight(&self) -> usize {
        match self {
            Body::Encoded(body) => body.len(),
            Body::Typed(reply) => size_of_val(&**reply),
        }
    }

    /// Returns the encoded reply.
    ///
    /// # Panics
    /// Panics if the read did not request an encoding.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Body::Encoded(body) => body,
            Body::Typed(_) => unreachable!("the read named an encoding"),
        }
    }

    /// Returns the typed reply.
    ///
    /// # Panics
    /// Panics if the read requested an encoding, or if `R` is not the method's reply type.
    pub fn into_reply<R: Send + Sync + 'static>(self) -> Arc<R> {
        match self {
            Body::Typed(reply) => reply.downcast().unwrap_or_else(|_| unreachable!("the read was for this method")),
            Body::Encoded(_) => unreachable!("the read named no encoding"),
        }
    }
}

/// Static properties of a read method.
pub struct MethodInfo {
    /// Name on the wire.
    pub name: &'static str,
    /// Which server handles the method.
    pub served_by: ServedBy,
    /// Maximum size of a result that is cached for later requests.
    pub max_cached_bytes: usize,
}

/// A read request of any method.
pub trait AnyRead: Any + Send + Sync {
    /// Returns the static properties of the method.
    fn info(&self) -> &'static MethodInfo;

    /// Returns the target datacenter, which is empty for the local one.
    fn datacenter(&self) -> &str;

    /// Returns a mutable reference to the target datacenter.
    fn datacenter_mut(&mut self) -> Option<&mut String>;

    /// Returns the query options.
    fn options(&self) -> &QueryOptions;

    /// Returns a mutable reference to the query options.
    fn options_mut(&mut self) -> &mut QueryOptions;

    /// See [`ReadEndpoint::shareable`].
    fn is_shareable(&self) -> bool;

    /// Sets the target datacenter and returns true if the request changed. See
    /// [`Server::prepare_forwarding`].
    fn prepare_forwarding(&mut self, server: &Server) -> bool;

    /// Evaluates the read against this server's latest state.
    ///
    /// # Errors
    /// Returns the endpoint's error.
    fn evaluate(&self, server: &Server, authorizer: &Authorizer, usage: Use) -> Result<Evaluated>;

    /// Records metrics for a served request.
    fn record_metrics(&self, empty: bool);

    /// Encodes the request for the wire.
    ///
    /// # Errors
    /// Returns an error if encoding fails.
    fn encode(&self) -> Result<Bytes>;

    /// Decodes another server's reply.
    ///
    /// # Errors
    /// Returns an error if the reply cannot be decoded or converted to the requested encoding.
    fn decode(&self, reply: &[u8]) -> Result<ReadResponse<Body>>;

    /// Returns a hash that is equal for identical reads within this process.
    fn digest(&self) -> u64;

    /// Returns true if both reads have the same method, arguments and encoding.
    fn is_same(&self, other: &dyn AnyRead) -> bool;

    /// Clones the read into a box.
    fn boxed(&self) -> Box<dyn AnyRead>;
}

impl Clone for Box<dyn AnyRead> {
    fn clone(&self) -> Self {
        self.boxed()
    }
}

impl PartialEq for Box<dyn AnyRead> {
    fn eq(&self, other: &Self) -> bool {
        self.is_same(&**other)
    }
}

impl Eq for Box<dyn AnyRead> {}

impl Hash for Box<dyn AnyRead> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.digest());
    }
}

/// How a reply is converted to a [`Body`].
enum Form<R> {
    Typed,
    Encoded { name: &'static str, encode: fn(&R) -> Result<Bytes> },
}

impl<R> Clone for Form<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Form<R> {}

impl<R: Send + Sync + 'static> Form<R> {
    fn name(self) -> &'static str {
        match self {
            Form::Typed => "",
            Form::Encoded { name, .. } => name,
        }
    }

    fn to_body(self, reply: R) -> Result<Body> {
        match self {
            Form::Typed => Ok(Body::typed(reply)),
            Form::Encoded { encode, .. } => encode(&reply).map(Body::Encoded),
        }
    }
}

/// The [`AnyRead`] implementation for method `M`.
struct MethodRead<M: ReadEndpoint> {
    args: M::Args,
    form: Form<M::Reply>,
}

/// Creates a read that returns a typed reply.
pub fn typed<M: ReadEndpoint>(args: M::Args) -> Box<dyn AnyRead> {
    Box::new(MethodRead::<M> { args, form: Form::Typed })
}

/// Creates a read that returns an encoded reply.
pub fn encoded<M: ReadEndpoint>(args: M::Args, encoding: &Encoding<M::Reply>) -> Box<dyn AnyRead> {
    let form = Form::Encoded { name: encoding.name, encode: encoding.encode };
    Box::new(MethodRead::<M> { args, form })
}

/// Process-wide, so that all digests are comparable.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::default);

impl<M: ReadEndpoint> MethodRead<M> {
    const INFO: MethodInfo =
        MethodInfo { name: M::NAME, served_by: <M as Endpoint>::SERVED_BY, max_cached_bytes: M::MAX_CACHED_BYTES };
}

impl<M: ReadEndpoint> AnyRead for MethodRead<M> {
    fn info(&self) -> &'static MethodInfo {
        &Self::INFO
    }

    fn datacenter(&self) -> &str {
        self.args.datacenter()
    }

    fn datacenter_mut(&mut self) -> Option<&mut String> {
        self.args.datacenter_mut()
    }

    fn options(&self) -> &QueryOptions {
        self.args.options()
    }

    fn options_mut(&mut self) -> &mut QueryOptions {
        self.args.options_mut()
    }

    fn is_shareable(&self) -> bool {
        M::shareable(&self.args)
    }

    fn prepare_forwarding(&mut self, server: &Server) -> bool {
        server.prepare_forwarding::<M>(&mut self.args)
    }

    fn evaluate(&self, server: &Server, authorizer: &Authorizer, usage: Use) -> Result<Evaluated> {
        evaluate::<M>(server, &self.args, authorizer, usage, |reply| self.form.to_body(reply))
    }

    fn record_metrics(&self, empty: bool) {
        M::record_metrics(&self.args, empty);
    }

    fn encode(&self) -> Result<Bytes> {
        wire::encode(&self.args)
    }

    fn decode(&self, reply: &[u8]) -> Result<ReadResponse<Body>> {
        let reply = wire::decode_reply::<M>(reply)?;
        let (meta, not_found) = (reply.meta().clone(), M::is_not_found(&self.args, &reply));
        Ok(ReadResponse { meta, not_found, body: self.form.to_body(reply)? })
    }

    fn digest(&self) -> u64 {
        HASHER.hash_one((TypeId::of::<M>(), self.form.name(), &self.args))
    }

    fn is_same(&self, other: &dyn AnyRead) -> bool {
        let other = (other as &dyn Any).downcast_ref::<Self>();
        other.is_some_and(|other| other.form.name() == self.form.name() && other.args == self.args)
    }

    fn boxed(&self) -> Box<dyn AnyRead> {
        Box::new(MethodRead::<M> { args: self.args.clone(), form: self.form })
    }
}
