//! `Internal.EventFire`: broadcasts a user event to the datacenter (`spec/semantics.md` 18.1).

use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use serde::Deserialize;
use tribune_acl::{Access, Resource};
use tribune_codec::msgpack;
use tribune_messages::cluster::{EventFireRequest, EventFireResponse};
use tribune_rpc::method::InternalEventFire;
use tribune_types::{Error, Result, validate};

/// Prefix of the Serf event name for user events.
const PREFIX: &str = "consul:event:";

/// The part of the event payload that is needed for authorization: the event name.
#[derive(Default, Deserialize)]
#[serde(default)]
struct EventPayload {
    n: String,
}

impl Endpoint for InternalEventFire {
    const SERVED_BY: ServedBy = ServedBy::Datacenter;

    fn serve(server: &Server, args: EventFireRequest) -> BoxFuture<'_, Result<EventFireResponse>> {
        Box::pin(async move {
            server.resolve(&args.query.token).await?.check(Resource::Event, Access::Write, &args.name)?;
            // Agents use the name in the payload, so it must match the name that was authorized.
            let payload = msgpack::from_slice::<EventPayload>(&args.payload.0).map(|payload| payload.n);
            if payload.as_ref().ok() != Some(&args.name) {
                return Err(Error::bad_request(format!("event payload does not match the event name {:?}", args.name)));
            }
            if let Some(pool) = &server.gossip().lan {
                let name = format!("{PREFIX}{}", args.name);
                pool.user_event(&name, args.payload.0, false).await.map_err(|error| {
                    let message = format!("error broadcasting event to segment \"\": {}", error.message);
                    Error::new(validate::error_list(&[message]).expect("there is an error"))
                })?;
            }
            Ok(EventFireResponse::default())
        })
    }
}
