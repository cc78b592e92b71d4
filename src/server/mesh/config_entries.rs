//! `ConfigEntry.*` (`spec/mesh.md` 1, 3).

use super::access::{check_read, check_write};
use super::{kind, stored, validation_error};
use crate::endpoints::catalog::meta_at;
use crate::reads::offload::run_offloaded;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, Server};
use futures::future::BoxFuture;
use std::borrow::Borrow;
use std::sync::Arc;
use tribune_acl::{Access, Resource};
use tribune_mesh::entries::ServiceDefaults;
use tribune_mesh::wire::*;
use tribune_mesh::{ConfigEntry, Kind, budget, resolve};
use tribune_messages::mesh::{ConfigEntryListAllRequest, ConfigEntryQuery, ServiceConfigRequest};
use tribune_rpc::method::*;
use tribune_state::{Command, Outcome};
use tribune_telemetry::metrics::Sample;
use tribune_types::{Error, Result};

static APPLY: Sample = Sample::new("config_entry.apply");
static DELETE: Sample = Sample::new("config_entry.delete");

/// The kinds known to Consul 1.8, whose servers do not list the kinds that they support.
const LEGACY_KINDS: [Kind; 7] = [
    Kind::ServiceDefaults,
    Kind::ProxyDefaults,
    Kind::ServiceRouter,
    Kind::ServiceSplitter,
    Kind::ServiceResolver,
    Kind::IngressGateway,
    Kind::TerminatingGateway,
];

/// Returns false for `exported-services`, so that services are never exported from another
/// datacenter by accident.
fn goes_to_primary(args: &ConfigEntryRequest) -> bool {
    args.entry.kind() != Kind::ExportedServices
}

/// Checks that this is the primary datacenter and, for intentions, that Connect is enabled.
fn check_writable(server: &Server, kind: Kind) -> Result<()> {
    if !server.acl().is_primary() {
        return Err(Error::new(
            "exported-services writes in secondary datacenters must target the primary datacenter explicitly.",
        ));
    }
    if kind == Kind::ServiceIntentions {
        server.ca_settings()?;
    }
    Ok(())
}

impl Endpoint for ConfigEntryApply {
    const WITHOUT_ACL: bool = true;

    fn for_primary(_server: &Server, args: &ConfigEntryRequest) -> bool {
        goes_to_primary(args)
    }

    fn serve(server: &Server, args: ConfigEntryRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let _timer = APPLY.timer();
            let mut entry = args.entry;
            check_writable(server, entry.kind())?;
            let authorizer = server.resolve(&args.token).await?;
            check_write(&authorizer, &entry)?;
            match budget::is_costly(&entry) {
                true => run_offloaded(|| validate(&mut entry)).await?,
                false => validate(&mut entry)?,
            }
            for warning in entry.warnings() {
                tracing::warn!(target: "agent.server.config_entry", kind = entry.kind().name(), name = entry.name(), "{warning}");
            }
            let before = stored(server, entry.kind(), entry.name());
            entry.keep_status(before.as_deref());
            if before.is_some_and(|before| before.is_same(&entry)) {
                return Ok(true);
            }
            let op = if args.op == ConfigEntryOp::UpsertCas { args.op } else { ConfigEntryOp::Upsert };
            apply(server, op, entry).await
        })
    }
}

/// Normalizes and validates an entry. Normalization changes no name that authorization depends on.
fn validate(entry: &mut ConfigEntry) -> Result<()> {
    entry.normalize();
    budget::check(entry)?;
    entry.check().map_err(validation_error)
}

async fn apply(server: &Server, op: ConfigEntryOp, entry: ConfigEntry) -> Result<bool> {
    let command = Command::ConfigEntry(Box::new(ConfigEntryRequest::new(op, entry)));
    Ok(server.apply(command, "").await? != Outcome::Bool(false))
}

impl Endpoint for ConfigEntryDelete {
    const WITHOUT_ACL: bool = true;

    fn for_primary(_server: &Server, args: &ConfigEntryRequest) -> bool {
        goes_to_primary(args)
    }

    fn serve(server: &Server, args: ConfigEntryRequest) -> BoxFuture<'_, Result<ConfigEntryDeleteResponse>> {
        Box::pin(async move {
            let _timer = DELETE.timer();
            check_writable(server, args.entry.kind())?;
            let authorizer = server.resolve(&args.token).await?;
            // Only the kind and the name identify what is deleted: the rest stays out of the log.
            let mut entry = args.entry.kind().empty();
            entry.set_name(args.entry.name());
            entry.set_indexes(0, args.entry.modify_index());
            check_write(&authorizer, &entry)?;
            entry.check_name().map_err(validation_error)?;
            if stored(server, entry.kind(), entry.name()).is_none() {
                return Ok(ConfigEntryDeleteResponse { deleted: true });
            }
            let op = if args.op == ConfigEntryOp::DeleteCas { args.op } else { ConfigEntryOp::Delete };
            Ok(ConfigEntryDeleteResponse { deleted: apply(server, op, entry).await? })
        })
    }
}

impl ReadEndpoint for ConfigEntryGet {
    fn read(cx: &mut ReadContext<'_>, args: &ConfigEntryQuery) -> Result<ConfigEntryResponse> {
        let kind = kind(&args.kind)?;
        check_read(cx.authorizer, kind, &args.name)?;
        let (index, entry) = cx.state.config_entry(cx.watch, kind, &args.name);
        if entry.is_none() {
            cx.found = Found::Absent;
        }
        Ok(ConfigEntryResponse { entry, meta: meta_at(index) })
    }

    fn is_not_found(_args: &ConfigEntryQuery, reply: &ConfigEntryResponse) -> bool {
        reply.entry.is_none()
    }
}

/// Lets filter expressions borrow a config entry as `ServiceDefaults`.
struct Defaults(Arc<ConfigEntry>);

impl Borrow<ServiceDefaults> for Defaults {
    fn borrow(&self) -> &ServiceDefaults {
        ServiceDefaults::of(&self.0).expect("only rows of this kind are wrapped")
    }
}

/// Drops the entries that the caller may not see.
fn filter_entries(cx: &mut ReadContext<'_>, entries: &mut Vec<Arc<ConfigEntry>>) {
    let all = entries.iter().all(|entry| check_read(cx.authorizer, entry.kind(), entry.name()).is_ok());
    cx.filter_by_acl(entries, all, |authorizer, entry| check_read(authorizer, entry.kind(), entry.name()).is_ok());
}

impl ReadEndpoint for ConfigEntryList {
    fn read(cx: &mut ReadContext<'_>, args: &ConfigEntryQuery) -> Result<IndexedConfigEntries> {
        let kind = if args.kind.is_empty() { None } else { Some(kind(&args.kind)?) };
        let filter = args.query.filter.as_str();
        if !filter.is_empty() && kind != Some(Kind::ServiceDefaults) {
            return Err(Error::new(format!("filtering not supported for config entry kind={}", args.kind)));
        }
        let (index, mut entries) = cx.state.config_entries(cx.watch, kind);
        filter_entries(cx, &mut entries);
        if !filter.is_empty() {
            let mut rows: Vec<Defaults> = entries.into_iter().map(Defaults).collect();
            cx.filter::<ServiceDefaults, _>(filter, &mut rows)?;
            entries = rows.into_iter().map(|row| row.0).collect();
        }
        if entries.is_empty() {
            cx.found = Found::Absent;
        }
        Ok(IndexedConfigEntries { kind: args.kind.clone(), entries, meta: meta_at(index) })
    }
}

impl ReadEndpoint for ConfigEntryListAll {
    fn read(cx: &mut ReadContext<'_>, args: &ConfigEntryListAllRequest) -> Result<IndexedGenericConfigEntries> {
        let (index, mut entries) = cx.state.config_entries(cx.watch, None);
        filter_entries(cx, &mut entries);
        let is_requested = |kind: Kind| match args.kinds.is_empty() {
            true => LEGACY_KINDS.contains(&kind),
            false => args.kinds.iter().any(|name| name == kind.name()),
        };
        entries.retain(|entry| is_requested(entry.kind()));
        Ok(IndexedGenericConfigEntries { entries, meta: meta_at(index) })
    }
}

impl ReadEndpoint for ConfigEntryResolveServiceConfig {
    fn read(cx: &mut ReadContext<'_>, args: &ServiceConfigRequest) -> Result<ServiceConfigResponse> {
        cx.authorizer.check(Resource::Service, Access::Read, &args.name)?;
        cx.state.with_config_entries(cx.watch, |entries| resolve::check_size(entries, args)).1?;
        let (index, (config, found)) =
            cx.state.with_config_entries(cx.watch, |entries| resolve::resolve(entries, args));
        if !found {
            cx.found = Found::Absent;
        }
        Ok(ServiceConfigResponse { config, meta: meta_at(index) })
    }
}
