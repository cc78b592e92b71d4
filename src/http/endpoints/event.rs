//! `/v1/event` (`spec/http-api.md` 3.10): fires user events and lists those that this agent has
//! received.

use crate::call::{Call, INDEX};
use crate::openapi::operation::{BLOCKING, DATACENTER, Operation, Param};
use crate::response::ApiResponse;
use crate::routes::{NAMES, READ, routes};
use hyper::header::HeaderValue;
use std::time::Duration;
use tribune_acl::{Access, Resource};
use tribune_agent::cluster::events::{self, Event};
use tribune_messages::cluster::EventFireRequest;
use tribune_rpc::method::InternalEventFire;
use tribune_server::run_offloaded;
use tribune_types::{Blob, GoDuration, QueryOptions, Result};

routes! {
    "/v1/event/fire/" "PUT" fire, NAMES;
    "/v1/event/list" "GET" list, READ;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::put("/v1/event/fire/{name}", "Fire a user event")
        .description("Events spread by gossip, without guarantees of delivery or order.")
        .acls("`event:write` on the name")
        .supports(DATACENTER)
        .params(&[
            Param::path("name", "The event name."),
            Param::string("node", "A regular expression for the names of the nodes that receive the event."),
            Param::string("service", "A regular expression for a service that the receiving nodes must have."),
            Param::string("tag", "With `service`, a regular expression for a tag of that service."),
        ])
        .binary("The payload. It must fit into a gossip message.")
        .body_is_optional()
        .returns("The event, with `ID`, `Name`, `Payload` in base64 and its filters."),
    Operation::get("/v1/event/list", "List recent user events")
        .description(
            "The index is derived from the ID of the latest event, so it does not increase \
             monotonically.",
        )
        .acls("`event:read`; results are filtered")
        .supports(BLOCKING)
        .params(&[Param::string("name", "Returns only events with this name.")])
        .returns("An array of the events that this agent received most recently, oldest first."),
];

/// Maximum and default wait time of a blocking list.
const MAX_WAIT: Duration = Duration::from_secs(600);

async fn fire(call: &mut Call<'_>) -> Result<ApiResponse> {
    let name = call.argument("Missing name")?.to_owned();
    let mut event = Event {
        id: uuid::Uuid::new_v4().to_string(),
        name,
        node_filter: call.params.text("node").to_owned(),
        service_filter: call.params.text("service").to_owned(),
        tag_filter: call.params.text("tag").to_owned(),
        version: events::VERSION,
        ..Event::default()
    };
    // A token for another datacenter can only be checked there.
    if call.datacenter().is_empty() {
        call.require(Resource::Event, Access::Write, &event.name).await?;
    }
    event.payload = Blob(call.bytes(crate::middleware::upload::BODY_LIMIT).await?);
    if [&event.node_filter, &event.service_filter, &event.tag_filter].iter().any(|filter| !filter.is_empty()) {
        run_offloaded(|| event.validate()).await?;
    }
    let request = EventFireRequest {
        datacenter: call.datacenter(),
        name: event.name.clone(),
        payload: Blob(events::payload(&event)),
        query: QueryOptions { token: call.token(), allow_stale: true, ..QueryOptions::default() },
    };
    call.agent.call::<InternalEventFire>(request).await?;
    call.json(&event)
}

async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    let name = call.params.text("name");
    let min_index = call.options.min_query_index;
    let requested_wait: GoDuration = call.options.max_query_time;
    let wait = if requested_wait.0 <= 0 { MAX_WAIT } else { requested_wait.to_std().min(MAX_WAIT) };
    let deadline = tokio::time::Instant::now() + wait;
    let token = call.token();
    let mut changes = call.agent.events().changes();
    let mut must_return = min_index == 0;
    let (authorizer, index, events) = loop {
        changes.borrow_and_update();
        let authorizer = call.authorizer().await?;
        let is_readable = |name: &str| authorizer.allows(Resource::Event, Access::Read, name);
        let (index, events) = call.agent.events().list_by_name(name, is_readable);
        if must_return || index != min_index {
            break (authorizer, index, events);
        }
        tokio::select! {
            changed = tokio::time::timeout_at(deadline, changes.changed()) => must_return = changed.is_err(),
            () = call.agent.wait_until_denied(&token, |_| false) => {}
        }
    };
    let can_read_all = if name.is_empty() {
        authorizer.allows_all(Resource::Event, Access::Read)
    } else {
        authorizer.allows(Resource::Event, Access::Read, name)
    };
    call.set_filtered(!can_read_all);
    call.headers.insert(INDEX.clone(), HeaderValue::from(index));
    call.json(&events)
}
