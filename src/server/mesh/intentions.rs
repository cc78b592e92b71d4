//! `Intention.*` (`spec/mesh.md` 8). An intention is one source of a `service-intentions` entry;
//! the legacy endpoints also give it an ID.

use super::{stored, validation_error};
use crate::endpoints::catalog::meta_at;
use crate::reads::offload::run_offloaded;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, Server};
use futures::future::BoxFuture;
use tribune_acl::{Access, Authorizer, Base, Resource};
use tribune_codec::go_quote;
use tribune_mesh::Kind;
use tribune_mesh::budget::{self, Exceeded, MAX_REPEATED_BYTES};
use tribune_mesh::entries::intentions::CONSUL;
use tribune_mesh::intention::*;
use tribune_mesh::shape::Shaped;
use tribune_messages::mesh::{IntentionListRequest, IntentionQueryRequest};
use tribune_rpc::method::*;
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::mesh::ServiceName;
use tribune_types::validate::{check_uuid, entry_name_error};
use tribune_types::{Error, Result, Timestamp};

static APPLY: Sample = Sample::new("intention.apply");

/// Maximum number of names in one `Intention.Match` request. Matching by source scans all
/// intentions for each name.
const MAX_MATCH_NAMES: usize = 256;

/// Consul's `DataOrigin` value for intentions stored in config entries.
const ORIGIN: &str = "config";

/// Returns true if the caller may read intentions of the source or the destination.
pub(super) fn may_see(authorizer: &Authorizer, intention: &Intention) -> bool {
    let may_read = |name: &str| !name.is_empty() && authorizer.allows(Resource::Intention, Access::Read, name);
    (intention.source_peer.is_empty() && may_read(&intention.source_name)) || may_read(&intention.destination_name)
}

/// Requires `intention:write` on the destination. The error does not name the missing permission.
fn check_write(authorizer: &Authorizer, destination: &str) -> Result<()> {
    match !destination.is_empty() && authorizer.allows(Resource::Intention, Access::Write, destination) {
        true => Ok(()),
        false => Err(Error::denied("")),
    }
}

/// Validates that an intention ID is a UUID.
fn check_id(id: &str) -> Result<()> {
    let reason = match check_uuid(id) {
        Ok(()) => return Ok(()),
        Err(_) if id.len() != 36 => "UUID must be 36 characters".to_owned(),
        Err(reason) => format!("Invalid UUID: {reason}"),
    };
    Err(Error::new(format!("failed config entry lookup: index error: {reason}")))
}

/// Looks up an intention by ID and checks that the caller may modify it.
fn writable_intention(server: &Server, authorizer: &Authorizer, id: &str, what: &str) -> Result<Intention> {
    check_id(id).map_err(|error| error.prefixed("Intention lookup failed: "))?;
    let intention = server.store().snapshot().intention(&mut WatchSet::none(), id).1;
    let intention = intention.ok_or_else(|| Error::new(format!("Cannot {what} non-existent intention: '{id}'")))?;
    check_write(authorizer, &intention.destination_name)?;
    Ok(intention)
}

/// Generates an unused intention ID. This happens before the Raft apply because the FSM must be
/// deterministic.
fn fresh_id(server: &Server) -> String {
    let state = server.store().snapshot();
    loop {
        let id = tribune_env::uuid().to_string();
        if state.intention(&mut WatchSet::none(), &id).1.is_none() {
            return id;
        }
    }
}

fn named(name: &str) -> ServiceName {
    ServiceName { name: name.to_owned() }
}

/// Validates and authorizes a request and builds its Raft mutation. Returns `None` if there is
/// nothing to do.
fn mutation(
    server: &Server,
    authorizer: &Authorizer,
    op: IntentionOp,
    mut intention: Intention,
) -> Result<Option<Mutation>> {
    if intention.source_type.is_empty() {
        intention.source_type = CONSUL.into();
    }
    let (source, destination) = (named(&intention.source_name), named(&intention.destination_name));
    match op {
        IntentionOp::Nothing => Err(Error::new("Invalid Intention operation: ")),
        IntentionOp::Create => {
            check_write(authorizer, &intention.destination_name)?;
            if !intention.id.is_empty() {
                return Err(Error::new("ID must be empty when creating a new intention"));
            }
            intention.id = fresh_id(server);
            (intention.created_at, intention.updated_at) = (Timestamp::now(), Timestamp::now());
            intention.check_legacy().map_err(validation_error)?;
            Ok(Some(Mutation {
                id: intention.id.clone(),
                destination,
                value: Some(intention.source(true)),
                ..Mutation::default()
            }))
        }
        IntentionOp::Update => {
            let before = writable_intention(server, authorizer, &intention.id, "modify")?;
            if before.destination_name != intention.destination_name {
                return Err(Error::new(
                    "Cannot modify Destination partition/namespace/name for an intention once it exists.",
                ));
            }
            intention.updated_at = Timestamp::now();
            intention.check_legacy().map_err(validation_error)?;
            Ok(Some(Mutation { id: intention.id.clone(), value: Some(intention.source(true)), ..Mutation::default() }))
        }
        IntentionOp::Upsert => {
            if !intention.id.is_empty() {
                return Err(Error::new("ID must not be specified"));
            }
            check_write(authorizer, &intention.destination_name)?;
            check_meta(server, &intention)?;
            let value = intention.source(false);
            Ok(Some(Mutation { source, destination, value: Some(value), ..Mutation::default() }))
        }
        IntentionOp::Delete if intention.id.is_empty() => {
            check_write(authorizer, &intention.destination_name)?;
            let entry = stored(server, Kind::ServiceIntentions, &intention.destination_name);
            Ok(entry.map(|_| Mutation { source, destination, ..Mutation::default() }))
        }
        IntentionOp::Delete => {
            writable_intention(server, authorizer, &intention.id, "delete")?;
            Ok(Some(Mutation { id: intention.id, ..Mutation::default() }))
        }
    }
}

/// Metadata belongs to the whole config entry, so a request must omit it or leave it unchanged.
fn check_meta(server: &Server, intention: &Intention) -> Result<()> {
    if intention.meta.is_empty() {
        return Ok(());
    }
    match stored(server, Kind::ServiceIntentions, &intention.destination_name) {
        None => Err(Error::new("Meta must not be specified")),
        Some(entry) if *entry.meta() == intention.meta => Ok(()),
        Some(_) => Err(Error::new("Meta must not be specified, or should be unchanged during an update.")),
    }
}

impl Endpoint for IntentionApply {
    const WITHOUT_ACL: bool = true;

    fn for_primary(_server: &Server, _args: &IntentionRequest) -> bool {
        true
    }

    fn serve(server: &Server, args: IntentionRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            server.ca_settings()?;
            let _timer = APPLY.timer();
            if args.mutation.is_some() {
                return Err(Error::new("Mutation field is internal only and must not be set via RPC"));
            }
            let intention = args.intention.unwrap_or_default();
            if !intention.source_peer.is_empty() {
                return Err(Error::new(
                    "SourcePeer field is not supported on this endpoint. Use config entries instead",
                ));
            }
            let name_error =
                |(side, name): (&str, &String)| Some(Error::bad_request(format!("{side} {}", entry_name_error(name)?)));
            let names = [("SourceName", &intention.source_name), ("DestinationName", &intention.destination_name)];
            if let Some(error) = names.into_iter().find_map(name_error).filter(|_| args.op != IntentionOp::Delete) {
                return Err(error);
            }
            let authorizer = server.resolve(&args.token).await?;
            let Some(mutation) = mutation(server, &authorizer, args.op, intention)? else { return Ok(String::new()) };
            let written = mutation.value.as_ref().filter(|_| args.op == IntentionOp::Upsert);
            if let Some(source) = written.filter(|source| !source.permissions.is_empty()) {
                run_offloaded(|| {
                    budget::check_source(source)?;
                    source.check_matchers().map_err(validation_error)
                })
                .await?;
            }
            let id = mutation.id.clone();
            let request = IntentionRequest { op: args.op, mutation: Some(mutation), ..IntentionRequest::default() };
            server.apply(Command::Intention(Box::new(request)), "").await?;
            Ok(id)
        })
    }
}

impl ReadEndpoint for IntentionGet {
    fn read(cx: &mut ReadContext<'_>, args: &IntentionQueryRequest) -> Result<IndexedIntentions> {
        cx.server.ca_settings()?;
        let (index, intention) = match &args.exact {
            Some(names) if args.intention_id.is_empty() => {
                let (index, intention) = cx.state.with_config_entries(cx.watch, |entries| exact(entries, names));
                (index, intention.map_err(validation_error)?)
            }
            _ => {
                check_id(&args.intention_id)?;
                cx.state.intention(cx.watch, &args.intention_id)
            }
        };
        let intention = intention.ok_or_else(Error::intention_not_found)?;
        if !may_see(cx.authorizer, &intention) {
            return Err(Error::denied(""));
        }
        Ok(IndexedIntentions { intentions: vec![intention], data_origin: String::new(), meta: meta_at(index) })
    }
}

impl ReadEndpoint for IntentionList {
    fn read(cx: &mut ReadContext<'_>, args: &IntentionListRequest) -> Result<IndexedIntentions> {
        cx.server.ca_settings()?;
        let (index, mut intentions) = cx.state.with_config_entries(cx.watch, list);
        if args.legacy {
            intentions.clear();
        }
        let all = cx.reads_all(Resource::Intention);
        cx.filter_by_acl(&mut intentions, all, may_see);
        cx.filter::<Intention, _>(&args.query.filter, &mut intentions)?;
        Ok(IndexedIntentions { intentions, data_origin: ORIGIN.into(), meta: meta_at(index) })
    }
}

impl ReadEndpoint for IntentionMatch {
    const CACHED: bool = true;

    fn read(cx: &mut ReadContext<'_>, args: &IntentionQueryRequest) -> Result<IndexedIntentionMatches> {
        cx.server.ca_settings()?;
        let query = args.matching.clone().unwrap_or_default();
        for name in query.entries.iter().map(|entry| &entry.name).filter(|name| !name.is_empty()) {
            cx.authorizer.check(Resource::Intention, Access::Read, name)?;
        }
        if query.entries.len() > MAX_MATCH_NAMES {
            return Err(Error::bad_request(format!("cannot match more than {MAX_MATCH_NAMES} names in one request")));
        }
        let size = |intention: &Intention| {
            let Intention { description, meta, permissions, .. } = intention;
            size_of::<Intention>() + description.len() + meta.heap_bytes() + permissions.heap_bytes()
        };
        let find = match query.side.as_str() {
            "source" => by_source,
            "destination" => by_destination,
            side => return Err(Error::new(format!("invalid intention match type: {side}"))),
        };
        let (index, matches) = cx.state.with_config_entries(cx.watch, |entries| {
            // A request can repeat a name. The first list is always returned, however large it is.
            let (mut matches, mut bytes) = (Vec::new(), 0);
            for entry in &query.entries {
                if bytes > MAX_REPEATED_BYTES {
                    return Err(Exceeded::Repeated("the intentions for each name"));
                }
                let intentions = find(entries, &entry.name);
                bytes += intentions.iter().map(size).sum::<usize>();
                matches.push(intentions);
            }
            Ok(matches)
        });
        let matches = matches?;
        if matches.iter().all(Vec::is_empty) {
            cx.found = Found::Absent;
        }
        Ok(IndexedIntentionMatches { matches, meta: meta_at(index) })
    }
}

impl Endpoint for IntentionCheck {
    fn serve(server: &Server, args: IntentionQueryRequest) -> BoxFuture<'_, Result<IntentionQueryCheckResponse>> {
        Box::pin(async move {
            server.ca_settings()?;
            let query = args.check.ok_or_else(|| Error::new("Check must be specified on args"))?;
            let authorizer = server.resolve(&args.query.token).await?;
            if query.source_type != CONSUL {
                return Err(Error::new(format!("unsupported SourceType: {}", go_quote(&query.source_type))));
            }
            if !query.destination_name.is_empty() {
                authorizer.check(Resource::Service, Access::Read, &query.destination_name)?;
            }
            let state = server.store().snapshot();
            let (_, best) = state.with_config_entries(&mut WatchSet::none(), |entries| {
                best_match(entries, &query.source_name, &query.destination_name)
            });
            // An L7 intention is decided per request and does not count as allowed.
            let allowed = best.map_or_else(|| server.allows_by_default(), |intention| intention.action == "allow");
            Ok(IntentionQueryCheckResponse { allowed })
        })
    }
}

impl Server {
    /// Returns whether connections that match no intention are allowed.
    pub(crate) fn allows_by_default(&self) -> bool {
        let acl = self.acl();
        let policy = self.config().allow_without_intention;
        policy.unwrap_or(!acl.enabled || acl.default_policy != Base::Deny)
    }
}
