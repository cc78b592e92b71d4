//! Intentions as individual source-destination pairs: queries, evaluation, and the edits made
//! through the intention API. They are stored as the sources of `service-intentions` entries
//! (`spec/mesh.md` 8).

use crate::ErrorList;
use crate::entries::intentions::*;
use crate::entries::parts::{MAX_META_VALUE_BYTES, Meta, MetaError, WILDCARD, meta_errors};
use crate::entries::{ConfigEntry, Kind, ServiceIntentions, Validate};
use crate::set::Entries;
use crate::shape::records;
use blake2::Digest;
use blake2::digest::consts::U32;
use serde::{Deserialize, Serialize};
use tribune_codec::go_quote;
use tribune_messages::mesh::IntentionQueryExact;
use tribune_messages::requests::{replies, writes};
use tribune_types::mesh::ServiceName;
use tribune_types::name::is_same;
use tribune_types::secret::hidden;
use tribune_types::{Blob, Index, Timestamp};

/// The only namespace; others are a Consul Enterprise feature.
const DEFAULT: &str = "default";

/// Returns the name in `[[partition/]namespace/]name`.
///
/// # Errors
/// Returns an error if the input names a peer, or a partition or namespace other than `default`.
pub fn plain_name(text: &str) -> Result<&str, NameError> {
    if text.starts_with("peer:") {
        return Err(NameError::UnexpectedPeer);
    }
    let mut parts = text.rsplit('/');
    let name = parts.next().unwrap_or(text);
    let mut is_default = || parts.next().is_none_or(|part| part.is_empty() || part.eq_ignore_ascii_case(DEFAULT));
    match (is_default(), is_default(), parts.next()) {
        (_, _, Some(_)) => Err(NameError::TooManyParts),
        (false, ..) => Err(NameError::Namespace),
        (_, false, _) => Err(NameError::Partition),
        _ => Ok(name),
    }
}

records! {
    /// A rule that allows or denies traffic from a source service to a destination service.
    Intention {
        /// Creation time, if created through the legacy API.
        "CreatedAt" => created_at: Timestamp;
        /// Time of the last update through the legacy API.
        "UpdatedAt" => updated_at: Timestamp;
        /// ID, if created through the legacy API.
        "ID" => id: String;
        /// Human-readable description.
        "Description" => description: String;
        /// Always `default`.
        "SourceNS" => source_ns: String, always;
        /// Name of the source service, or `*`.
        "SourceName" => source_name: String, always;
        /// Always `default`.
        "DestinationNS" => destination_ns: String, always;
        /// Name of the destination service, or `*`.
        "DestinationName" => destination_name: String, always;
        /// Consul Enterprise only.
        "SourcePartition" => source_partition: String;
        /// Consul Enterprise only.
        "DestinationPartition" => destination_partition: String;
        /// Cluster peer that the source belongs to.
        "SourcePeer" => source_peer: String;
        /// Consul Enterprise only.
        "SourceSamenessGroup" => source_sameness_group: String;
        /// Always `consul`.
        "SourceType" => source_type: String, always;
        /// `allow` or `deny`; empty when there are permissions.
        "Action" => action: String;
        /// L7 permissions, evaluated per request.
        "Permissions" => permissions: Vec<Permission>;
        /// JWT requirement for all requests.
        "JWT" => jwt: Option<JwtRequirement>;
        /// Not used.
        "DefaultAddr" => default_addr: String;
        /// Not used.
        "DefaultPort" => default_port: i64;
        /// Metadata.
        "Meta" => meta: Meta;
        /// Higher values are evaluated first.
        "Precedence" => precedence: i64, always;
        /// Content hash, if created through the legacy API.
        "Hash" => hash: Blob;
        /// Raft index of the entry's insert.
        "CreateIndex" => create_index: Index, always;
        /// Raft index of the entry's last change.
        "ModifyIndex" => modify_index: Index, always;
    }

    /// A change to one source of an entry, as written to the Raft log.
    Mutation {
        /// Selects the source by legacy ID.
        "ID" => id: String;
        /// Destination, which is the name of the entry.
        "Destination" => destination: ServiceName;
        /// Selects the source by name.
        "Source" => source: ServiceName;
        /// New value of the source.
        "Value" => value: Option<Source>;
    }
}

/// The operation of an [`IntentionRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IntentionOp {
    /// No operation.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Adds a source with a new legacy ID.
    Create,
    /// Updates a source by legacy ID.
    Update,
    /// Removes a source by ID or by name.
    Delete,
    /// Adds or changes a source by name.
    Upsert,
}

/// A request to change an intention.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Operation to perform.
    pub op: IntentionOp,
    /// The intention, in requests from clients.
    pub intention: Option<Intention>,
    /// The change, in Raft log entries.
    pub mutation: Option<Mutation>,
    /// In the Raft log, the index of the config entries against which the leader checked this
    /// change. Ignored in requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_at: Option<tribune_types::Index>,
    /// ACL token of the caller.
    #[debug("{}", hidden(token))]
    pub token: String,
}

writes!(IntentionRequest);

replies! {
    /// A list of intentions.
    IndexedIntentions {
        /// The intentions.
        intentions: Vec<Intention>,
        /// Source of the data.
        data_origin: String,
    }
    /// The intentions that match each name in a query.
    IndexedIntentionMatches {
        /// A list for each name.
        matches: Vec<Vec<Intention>>,
    }
}

/// The result of an intention check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionQueryCheckResponse {
    /// Whether the connection is allowed.
    pub allowed: bool,
}

impl Intention {
    /// Builds the intention for one source of an entry.
    pub fn from_source(entry: &ServiceIntentions, source: &Source) -> Intention {
        let mut intention = Intention {
            created_at: source.legacy_create_time.unwrap_or_default(),
            updated_at: source.legacy_update_time.unwrap_or_default(),
            id: source.legacy_id.clone(),
            description: source.description.clone(),
            source_ns: DEFAULT.into(),
            source_name: source.name.clone(),
            destination_ns: DEFAULT.into(),
            destination_name: entry.name.clone(),
            source_peer: source.peer.clone(),
            source_type: source.kind.clone(),
            action: source.action.clone(),
            permissions: source.permissions.clone(),
            jwt: entry.jwt.clone(),
            meta: if source.legacy_id.is_empty() { entry.meta.clone() } else { source.legacy_meta.clone() },
            precedence: source.precedence,
            create_index: entry.create_index,
            modify_index: entry.modify_index,
            ..Intention::default()
        };
        if !intention.id.is_empty() {
            intention.hash = intention.digest();
        }
        intention
    }

    /// Computes the content hash the way Consul does.
    fn digest(&self) -> Blob {
        let mut hash = blake2::Blake2b::<U32>::new();
        let texts = [&self.id, &self.description, &self.source_ns, &self.source_name, &self.destination_ns];
        let more = [&self.destination_name, &self.source_type, &self.action];
        texts.into_iter().chain(more).for_each(|text| hash.update(text));
        hash.update(self.precedence.to_le_bytes());
        for (key, value) in &self.meta {
            hash.update(key);
            hash.update(value);
        }
        Blob::from(hash.finalize().to_vec())
    }

    /// Converts the intention to a source of an entry. A `legacy` source has an ID and timestamps,
    /// and no permissions.
    pub fn source(&self, legacy: bool) -> Source {
        let source = Source {
            name: self.source_name.clone(),
            action: self.action.clone(),
            kind: self.source_type.clone(),
            description: self.description.clone(),
            peer: self.source_peer.clone(),
            sameness_group: self.source_sameness_group.clone(),
            ..Source::default()
        };
        if !legacy {
            return Source { permissions: self.permissions.clone(), ..source };
        }
        Source {
            legacy_id: self.id.clone(),
            legacy_meta: self.meta.clone(),
            legacy_create_time: Some(self.created_at),
            legacy_update_time: Some(self.updated_at),
            ..source
        }
    }

    /// Validates an intention written through the legacy API.
    ///
    /// # Errors
    /// Returns all problems, with Consul's messages.
    pub fn check_legacy(&self) -> Result<(), ErrorList<LegacyError>> {
        let mut errors = Vec::new();
        for (name, value) in [("SourceName", &self.source_name), ("DestinationName", &self.destination_name)] {
            if value.is_empty() {
                errors.push(LegacyError::MissingName(name));
            }
        }
        for (name, value) in [("SourceName", &self.source_name), ("DestinationName", &self.destination_name)] {
            if value != WILDCARD && value.contains('*') {
                errors.push(LegacyError::PartialWildcard(name));
            }
        }
        if self.description.len() > MAX_META_VALUE_BYTES {
            errors.push(LegacyError::DescriptionTooLong);
        }
        errors.extend(meta_errors(&self.meta).into_iter().map(LegacyError::Meta));
        if !is_action(&self.action) {
            errors.push(LegacyError::InvalidAction);
        }
        if !self.permissions.is_empty() {
            errors.push(LegacyError::Permissions);
        }
        if self.source_type != CONSUL {
            errors.push(LegacyError::InvalidSourceType);
        }
        ErrorList::check(errors)
    }

    /// Returns the sort key: highest precedence first, then by name.
    fn order(&self) -> (std::cmp::Reverse<i64>, &str, &str, &str) {
        (std::cmp::Reverse(self.precedence), &self.source_peer, &self.source_name, &self.destination_name)
    }

    /// Returns whether the intention's source matches a service in the local cluster.
    pub fn is_from(&self, source: &str) -> bool {
        self.is_from_peer("", source)
    }

    /// Returns whether the intention's source matches a service of a peer. An empty peer means the
    /// local cluster.
    pub fn is_from_peer(&self, peer: &str, source: &str) -> bool {
        self.source_peer == peer && (self.source_name == WILDCARD || is_same(&self.source_name, source))
    }
}

/// Formats as `default/web => default/db (Precedence: 9, Action: ALLOW)`, for logs and
/// authorization reasons.
impl std::fmt::Display for Intention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.source_peer.is_empty() {
            write!(f, "peer({})/", self.source_peer)?;
        }
        let Intention { source_ns, source_name, destination_ns, destination_name, id, precedence, .. } = self;
        write!(f, "{source_ns}/{source_name} => {destination_ns}/{destination_name} (")?;
        if !id.is_empty() {
            write!(f, "ID: {id}, ")?;
        }
        write!(f, "Precedence: {precedence}, ")?;
        match self.permissions.len() {
            0 => write!(f, "Action: {})", self.action.to_uppercase()),
            count => write!(f, "Permissions: {count})"),
        }
    }
}

fn sorted(mut intentions: Vec<Intention>) -> Vec<Intention> {
    intentions.sort_by(|a, b| a.order().cmp(&b.order()));
    intentions
}

fn entry_intentions(entry: &ConfigEntry) -> impl Iterator<Item = Intention> {
    let entry = ServiceIntentions::of(entry);
    entry.into_iter().flat_map(|entry| entry.sources.iter().map(|source| Intention::from_source(entry, source)))
}

/// Returns all intentions in precedence order.
pub fn list(entries: &dyn Entries) -> Vec<Intention> {
    let entries = entries.of_kind(Kind::ServiceIntentions);
    sorted(entries.iter().flat_map(|entry| entry_intentions(entry)).collect())
}

/// Returns the intentions that match a destination, in precedence order.
pub fn by_destination(entries: &dyn Entries, destination: &str) -> Vec<Intention> {
    let names = if destination == WILDCARD { vec![WILDCARD] } else { vec![destination, WILDCARD] };
    let entries = names.into_iter().filter_map(|name| entries.named(Kind::ServiceIntentions, name));
    sorted(entries.flat_map(|entry| entry_intentions(&entry).collect::<Vec<_>>()).collect())
}

/// Returns the intentions that match a source, in precedence order.
pub fn by_source(entries: &dyn Entries, source: &str) -> Vec<Intention> {
    let mut intentions = list(entries);
    intentions.retain(|intention| intention.is_from(source));
    intentions
}

/// Returns the intention with a legacy ID.
pub fn with_id(entries: &dyn Entries, id: &str) -> Option<Intention> {
    let find_in_entry = |entry: &ConfigEntry| entry_intentions(entry).find(|intention| is_same(&intention.id, id));
    entries.of_kind(Kind::ServiceIntentions).iter().find_map(|entry| find_in_entry(entry)).filter(|_| !id.is_empty())
}

/// Returns the intention with exactly this source and destination.
///
/// # Errors
/// Returns an error if either name is empty.
pub fn exact(entries: &dyn Entries, names: &IntentionQueryExact) -> Result<Option<Intention>, ErrorList<MissingName>> {
    let IntentionQueryExact { source_name, destination_name, source_peer, .. } = names;
    let missing = [("SourceName", source_name), ("DestinationName", destination_name)];
    ErrorList::check(missing.into_iter().filter(|(_, name)| name.is_empty()).map(|(field, _)| MissingName(field)))?;
    let Some(entry) = entries.named(Kind::ServiceIntentions, destination_name) else { return Ok(None) };
    Ok(entry_intentions(&entry)
        .find(|found| is_same(&found.source_name, source_name) && found.source_peer == *source_peer))
}

/// Returns the highest-precedence intention that matches a source and destination.
pub fn best_match(entries: &dyn Entries, source: &str, destination: &str) -> Option<Intention> {
    by_destination(entries, destination).into_iter().find(|intention| intention.is_from(source))
}

/// Adds a source with a legacy ID to an entry.
///
/// # Errors
/// Returns an error if the entry was written as a config entry, or if the source already exists.
pub fn create(
    stored: Option<&ServiceIntentions>,
    destination: &str,
    source: Source,
) -> Result<ServiceIntentions, EditError> {
    let mut entry = editable(stored)?.unwrap_or_else(|| empty_entry(destination));
    entry.sources.push(source);
    normalize_and_check(entry, true)
}

/// Replaces the source with a legacy ID.
///
/// # Errors
/// Returns an error if the entry was written as a config entry, the ID is unknown, or the result
/// has duplicate sources.
pub fn update(stored: &ServiceIntentions, id: &str, mut source: Source) -> Result<ServiceIntentions, EditError> {
    let mut entry = editable(Some(stored))?.unwrap_or_default();
    let Some(old) = entry.sources.iter_mut().find(|old| old.legacy_id == id) else {
        return Err(EditError::UnknownId(id.to_owned()));
    };
    id.clone_into(&mut source.legacy_id);
    source.legacy_create_time = old.legacy_create_time;
    *old = source;
    normalize_and_check(entry, true)
}

/// Adds or replaces a source by name. All sources lose their legacy IDs, so the legacy API can no
/// longer edit the entry.
///
/// # Errors
/// Returns an error if the source is invalid.
pub fn upsert(
    stored: Option<&ServiceIntentions>,
    destination: &str,
    source: Source,
) -> Result<ServiceIntentions, EditError> {
    let mut entry = stored.cloned().unwrap_or_else(|| empty_entry(destination));
    let is_old = |old: &Source| old.is_local(&source.name);
    let at = entry.sources.iter().position(is_old).unwrap_or(entry.sources.len());
    entry.sources.retain(|old| !is_old(old));
    entry.sources.insert(at, source);
    entry.sources.iter_mut().for_each(|source| source.legacy_meta.clear());
    normalize_and_check(entry, false)
}

/// Removes the matching sources. Returns `None` if none remain. The rest is not validated, so an
/// invalid source cannot block a deletion.
pub fn delete(stored: &ServiceIntentions, is_match: impl Fn(&Source) -> bool) -> Option<ServiceIntentions> {
    let mut entry = stored.clone();
    entry.sources.retain(|source| !is_match(source));
    let legacy = has_ids(&entry);
    normalize_entry(&mut entry, legacy);
    (!entry.sources.is_empty()).then_some(entry)
}

fn empty_entry(destination: &str) -> ServiceIntentions {
    ServiceIntentions { name: destination.to_owned(), ..ServiceIntentions::default() }
}

fn has_ids(entry: &ServiceIntentions) -> bool {
    entry.sources.iter().all(|source| !source.legacy_id.is_empty())
}

/// Returns a copy of the entry, or an error if it was written as a config entry, which the legacy
/// API may not edit.
fn editable(stored: Option<&ServiceIntentions>) -> Result<Option<ServiceIntentions>, EditError> {
    match stored {
        Some(entry) if !has_ids(entry) => Err(EditError::NotLegacy(entry.name.clone())),
        stored => Ok(stored.cloned()),
    }
}

fn normalize_entry(entry: &mut ServiceIntentions, legacy: bool) {
    if legacy { entry.normalize_sources() } else { entry.normalize() }
}

fn normalize_and_check(mut entry: ServiceIntentions, legacy: bool) -> Result<ServiceIntentions, EditError> {
    normalize_entry(&mut entry, legacy);
    entry.check_sources(legacy)?;
    Ok(entry)
}

/// An invalid qualified service name in the intention API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name has a peer where none is allowed.
    #[error("cannot specify a peer here")]
    UnexpectedPeer,
    /// The name has only a peer.
    #[error("need to specify the service name as well")]
    MissingService,
    /// The name has more than three parts.
    #[error("input can contain at most two '/'")]
    TooManyParts,
    /// The namespace is not `default`.
    #[error("Namespaces is a Consul Enterprise feature")]
    Namespace,
    /// The partition is not `default`.
    #[error("Partitions is a Consul Enterprise feature")]
    Partition,
}

/// An invalid field of an intention written through the legacy API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LegacyError {
    /// This field is empty.
    #[error("{0} must be set")]
    MissingName(&'static str),
    /// The wildcard is only part of this field.
    #[error("{0}: wildcard character '*' cannot be used with partial values")]
    PartialWildcard(&'static str),
    /// The description is too long.
    #[error("Description exceeds maximum length {MAX_META_VALUE_BYTES}")]
    DescriptionTooLong,
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The action is neither `allow` nor `deny`.
    #[error("Action must be set to 'allow' or 'deny'")]
    InvalidAction,
    /// L7 permissions are set.
    #[error("Permissions must not be set when using the legacy APIs")]
    Permissions,
    /// The source type is not `consul`.
    #[error("SourceType must be set to 'consul'")]
    InvalidSourceType,
}

/// An error editing one source of a `service-intentions` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// No source has this legacy ID.
    #[error("Cannot modify non-existent intention: '{0}'")]
    UnknownId(String),
    /// The intentions of this destination were written as a config entry.
    #[error(
        "cannot use legacy intention API to edit intentions with a destination of {} after editing them via a \
         service-intentions config entry",
        go_quote(_0)
    )]
    NotLegacy(String),
    /// The edited entry is invalid.
    #[error(transparent)]
    Invalid(#[from] IntentionsError),
}

/// The field of an exact intention query that is empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is missing")]
pub struct MissingName(pub &'static str);
