//! The `service-intentions` config entry: authorization rules for a destination service
//! (`spec/mesh.md` 8).

use super::parts::*;
use super::routing::count_true;
use super::{Validate, entries};
use crate::ErrorList;
use crate::shape::{MAX_ELEMENTS, records};
use std::collections::BTreeSet;
use tribune_codec::go_quote;
use tribune_types::Timestamp;
use tribune_types::name::{folded, is_same};

entries! {
    /// The intentions of one destination. The entry's name is the destination service, or `*`.
    ServiceIntentions {
        /// Sources in order of descending precedence.
        "Sources" => sources: Vec<Source>, always;
        /// JWT requirement for all requests.
        "JWT" => jwt: Option<JwtRequirement>;
    }
}

records! {
    /// A source service and its access to the destination.
    Source {
        /// Name of the source service, or `*`.
        "Name" => name: String, always;
        /// `allow` or `deny`; empty when there are permissions.
        "Action" => action: String;
        /// L7 permissions, evaluated per request.
        "Permissions" => permissions: Vec<Permission>;
        /// Higher values are evaluated first. Computed from the source and destination names.
        "Precedence" => precedence: i64, always;
        /// ID of an intention created through the legacy API.
        "LegacyID" => legacy_id: String;
        /// Always `consul`.
        "Type" => kind: String, always;
        /// Human-readable description.
        "Description" => description: String;
        /// Metadata of an intention created through the legacy API.
        "LegacyMeta" => legacy_meta: Meta;
        /// Creation time of an intention created through the legacy API.
        "LegacyCreateTime" => legacy_create_time: Option<Timestamp>;
        /// Time of the last update through the legacy API.
        "LegacyUpdateTime" => legacy_update_time: Option<Timestamp>;
        /// Cluster peer that the source belongs to.
        "Peer" => peer: String;
        /// Consul Enterprise only.
        "SamenessGroup" => sameness_group: String;
    }

    /// An L7 permission: allows or denies matching requests.
    Permission {
        /// `allow` or `deny`.
        "Action" => action: String, always;
        /// Match criteria.
        "HTTP" => http: Option<HttpPermission>;
        /// JWT requirement for matching requests.
        "JWT" => jwt: Option<JwtRequirement>;
    }

    /// The HTTP match criteria of a permission.
    HttpPermission {
        /// Exact path.
        "PathExact" => path_exact: String;
        /// Path prefix.
        "PathPrefix" => path_prefix: String;
        /// Regular expression for the path.
        "PathRegex" => path_regex: String;
        /// Header conditions, all of which must match.
        "Header" => header: Vec<HeaderPermission>;
        /// Methods, one of which must match.
        "Methods" => methods: Vec<String>;
    }

    /// A condition on a request header.
    HeaderPermission {
        /// Header name.
        "Name" => name: String, always;
        /// Matches if the header is present.
        "Present" => present: bool;
        /// Exact value.
        "Exact" => exact: String;
        /// Prefix of the value.
        "Prefix" => prefix: String;
        /// Suffix of the value.
        "Suffix" => suffix: String;
        /// Substring of the value.
        "Contains" => contains: String;
        /// Regular expression for the value.
        "Regex" => regex: String;
        /// Negates the condition.
        "Invert" => invert: bool;
        /// Compares values case-insensitively.
        "IgnoreCase" => ignore_case: bool;
    }

    /// A requirement that requests carry a valid JWT.
    JwtRequirement {
        /// Accepted providers; one must match.
        "Providers" => providers: Vec<JwtSource>;
    }

    /// A JWT provider and the claims that its tokens must have.
    JwtSource {
        /// Name of a `jwt-provider`.
        "Name" => name: String;
        /// Required claims, all of which must match.
        "VerifyClaims" => verify_claims: Vec<Claim>;
    }

    /// A required JWT claim.
    Claim {
        /// Path to the claim in the payload.
        "Path" => path: Vec<String>;
        /// Required value.
        "Value" => value: String;
    }
}

/// The only source type.
pub const CONSUL: &str = "consul";

/// Returns whether `action` is `allow` or `deny`.
pub fn is_action(action: &str) -> bool {
    matches!(action, "allow" | "deny")
}

/// Returns the precedence of an intention. Exact names rank above wildcards (`spec/mesh.md` 8.2).
pub fn precedence(source: &str, destination: &str) -> i64 {
    let max = if destination == WILDCARD { 6 } else { 9 };
    if source == WILDCARD { max - 1 } else { max }
}

/// Rejects partial wildcards in a name and any wildcard in a peer name.
pub fn check_wildcard(name: &str, peer: &str) -> Result<(), WildcardError> {
    if name != WILDCARD && name.contains('*') {
        return Err(WildcardError::PartialName);
    }
    if peer.contains('*') {
        return Err(WildcardError::Peer);
    }
    Ok(())
}

/// Rejects JWT providers without a name.
fn check_jwt(requirement: Option<&JwtRequirement>) -> Result<(), ErrorList<MissingProviderName>> {
    let providers = requirement.into_iter().flat_map(|requirement| &requirement.providers);
    ErrorList::check(providers.filter(|provider| provider.name.is_empty()).map(|_| MissingProviderName))
}

impl ServiceIntentions {
    /// Returns whether the destination is the wildcard.
    pub fn is_wildcard(&self) -> bool {
        self.name == WILDCARD
    }

    /// Returns whether any source has L7 permissions.
    pub fn has_permissions(&self) -> bool {
        self.sources.iter().any(|source| !source.permissions.is_empty())
    }

    /// Returns the names of the JWT providers that the entry refers to.
    pub fn jwt_providers(&self) -> impl Iterator<Item = &str> {
        let permissions = self.sources.iter().flat_map(|source| &source.permissions);
        let requirements = self.jwt.iter().chain(permissions.filter_map(|permission| permission.jwt.as_ref()));
        requirements.flat_map(|requirements| &requirements.providers).map(|provider| provider.name.as_str())
    }

    /// Normalizes the sources and sorts them by precedence. Legacy fields are left unchanged.
    pub fn normalize_sources(&mut self) {
        for source in &mut self.sources {
            if source.kind.is_empty() {
                source.kind = CONSUL.into();
            }
            source.precedence = precedence(&source.name, &self.name);
            for http in source.permissions.iter_mut().filter_map(|permission| permission.http.as_mut()) {
                http.methods.iter_mut().for_each(|method| *method = method.to_uppercase());
            }
        }
        self.sources.sort_by_key(|source| std::cmp::Reverse(source.precedence));
    }

    /// Validates the entry and its sources. `legacy` intentions come from the legacy API and have
    /// IDs.
    ///
    /// # Errors
    /// Returns the error messages listed in `spec/mesh.md` 8.1.
    pub fn check_sources(&self, legacy: bool) -> Result<(), IntentionsError> {
        if self.name.is_empty() {
            return Err(IntentionsError::MissingName);
        }
        check_wildcard(&self.name, "")?;
        check_jwt(self.jwt.as_ref())?;
        if legacy && !self.meta.is_empty() {
            return Err(IntentionsError::MetaInLegacyWrite);
        }
        check_meta(&self.meta)?;
        if self.sources.is_empty() {
            return Err(IntentionsError::NoSources);
        }
        if self.sources.len() > MAX_ELEMENTS {
            return Err(IntentionsError::TooManySources);
        }
        let mut seen = BTreeSet::new();
        for (index, source) in self.sources.iter().enumerate() {
            let in_source = |source| IntentionsError::Source { index, source };
            source.check(legacy, self.is_wildcard()).map_err(in_source)?;
            for (index, permission) in source.permissions.iter().enumerate() {
                permission.check().map_err(|source| in_source(SourceError::Permission { index, source }))?;
                // The message of this error has no path to the permission.
                check_jwt(permission.jwt.as_ref())?;
            }
            if !seen.insert((folded(&source.name), &source.peer)) {
                let (name, peer) = (source.name.clone(), source.peer.clone());
                return Err(match peer.is_empty() {
                    true => IntentionsError::DuplicateSource { index, name },
                    false => IntentionsError::DuplicatePeerSource { index, peer, name },
                });
            }
        }
        Ok(())
    }
}

impl Source {
    /// Returns whether this source is the given service in the local cluster.
    pub fn is_local(&self, service: &str) -> bool {
        self.peer.is_empty() && is_same(&self.name, service)
    }

    fn check(&self, legacy: bool, wildcard_destination: bool) -> Result<(), SourceError> {
        if self.name.is_empty() {
            return Err(SourceError::MissingName);
        }
        if !self.sameness_group.is_empty() {
            return Err(SourceError::SamenessGroup);
        }
        check_wildcard(&self.name, &self.peer)?;
        if self.description.len() > MAX_META_VALUE_BYTES {
            return Err(SourceError::DescriptionTooLong);
        }
        self.check_legacy(legacy)?;
        let is_plain = self.permissions.is_empty();
        if (legacy || is_plain) && !is_action(&self.action) {
            return Err(SourceError::InvalidAction);
        }
        if !is_plain && !self.action.is_empty() {
            return Err(SourceError::ActionWithPermissions);
        }
        if !is_plain && wildcard_destination {
            return Err(SourceError::PermissionsOnWildcard);
        }
        if self.kind != CONSUL {
            return Err(SourceError::InvalidType);
        }
        Ok(())
    }

    /// Rejects regular expressions and header names that proxies could not parse. Only new writes
    /// are checked: such a source stored by an older version remains, and denies all requests.
    ///
    /// # Errors
    /// Returns an error that names the invalid field.
    pub fn check_matchers(&self) -> Result<(), SourceError> {
        for (index, permission) in self.permissions.iter().enumerate() {
            let Some(http) = &permission.http else { continue };
            http.check_matchers().map_err(|source| SourceError::Permission { index, source })?;
        }
        Ok(())
    }

    /// Checks that the legacy fields are set for legacy intentions, and only for them.
    fn check_legacy(&self, legacy: bool) -> Result<(), SourceError> {
        if legacy && !self.peer.is_empty() {
            return Err(SourceError::PeerInLegacyWrite);
        }
        if legacy && let Some(error) = meta_errors(&self.legacy_meta).into_iter().next() {
            return Err(error.into());
        }
        let fields = [
            ("LegacyMeta", !self.legacy_meta.is_empty()),
            ("LegacyCreateTime", self.legacy_create_time.is_some()),
            ("LegacyUpdateTime", self.legacy_update_time.is_some()),
            ("LegacyID", !self.legacy_id.is_empty()),
        ];
        match fields.iter().find(|(name, set)| *set != legacy && !(legacy && *name == "LegacyMeta")) {
            Some((name, _)) if legacy => Err(SourceError::MissingLegacyField(name)),
            Some((name, _)) => Err(SourceError::UnexpectedLegacyField(name)),
            None => Ok(()),
        }
    }
}

impl Permission {
    fn check(&self) -> Result<(), PermissionError> {
        if !is_action(&self.action) {
            return Err(PermissionError::InvalidAction);
        }
        let Some(http) = &self.http else { return Err(PermissionError::MissingHttp) };
        http.check()
    }
}

impl HttpPermission {
    fn check_matchers(&self) -> Result<(), PermissionError> {
        check_regex("PathRegex", &self.path_regex).map_err(PermissionError::PathRegex)?;
        for (index, header) in self.header.iter().enumerate() {
            let checked = check_header_name("Name", &header.name).and_then(|()| check_regex("Regex", &header.regex));
            checked.map_err(|source| PermissionError::HeaderMatcher { index, source })?;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), PermissionError> {
        for (name, path) in [("PathExact", &self.path_exact), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') {
                return Err(PermissionError::RelativePath { field: name, path: path.to_owned() });
            }
        }
        let paths = count_true([&self.path_exact, &self.path_prefix, &self.path_regex].map(|path| !path.is_empty()));
        if paths > 1 {
            return Err(PermissionError::MultiplePaths);
        }
        for (index, header) in self.header.iter().enumerate() {
            header.check().map_err(|source| PermissionError::Header { index, source })?;
        }
        check_methods(&self.methods).map_err(PermissionError::Methods)?;
        if paths == 0 && self.header.is_empty() && self.methods.is_empty() {
            return Err(PermissionError::EmptyHttp);
        }
        Ok(())
    }
}

impl HeaderPermission {
    fn check(&self) -> Result<(), HeaderError> {
        let HeaderPermission { name, present, exact, prefix, suffix, contains, regex, ignore_case, .. } = self;
        if name.is_empty() {
            return Err(HeaderError::MissingName);
        }
        let texts = count_true([exact, prefix, suffix, contains, regex].map(|text| !text.is_empty()));
        if texts + usize::from(*present) != 1 {
            return Err(HeaderError::NotOneCondition);
        }
        if *ignore_case && (*present || !regex.is_empty()) {
            return Err(HeaderError::UnexpectedIgnoreCase);
        }
        Ok(())
    }
}

impl Validate for ServiceIntentions {
    type Error = IntentionsError;

    /// Clears legacy IDs and timestamps: writing the whole entry converts its legacy intentions.
    fn normalize(&mut self) {
        for source in &mut self.sources {
            source.legacy_id.clear();
            (source.legacy_create_time, source.legacy_update_time) = (None, None);
        }
        self.normalize_sources();
    }

    fn check(&self) -> Result<(), IntentionsError> {
        self.check_sources(false)?;
        let mut sources = self.sources.iter().enumerate();
        sources.try_for_each(|(index, source)| {
            source.check_matchers().map_err(|source| IntentionsError::Source { index, source })
        })
    }
}

/// An invalid `service-intentions` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IntentionsError {
    /// The entry has no name.
    #[error("Name is required")]
    MissingName,
    /// The destination is a partial wildcard.
    #[error(transparent)]
    Wildcard(#[from] WildcardError),
    /// A JWT requirement of the entry or of a permission is incomplete.
    #[error(transparent)]
    Jwt(#[from] ErrorList<MissingProviderName>),
    /// The legacy API wrote an entry that has metadata.
    #[error("Meta must be omitted for legacy intention writes")]
    MetaInLegacyWrite,
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The entry has no sources.
    #[error("At least one source is required")]
    NoSources,
    /// The entry has too many sources.
    #[error("Sources has more than {MAX_ELEMENTS} elements")]
    TooManySources,
    /// A source is invalid.
    #[error("Sources[{index}].{source}")]
    Source {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: SourceError,
    },
    /// A local service is listed twice.
    #[error("Sources[{index}] defines {} more than once", go_quote(name))]
    DuplicateSource {
        /// Position in the list.
        index: usize,
        /// The name.
        name: String,
    },
    /// A service of a peer is listed twice.
    #[error("Sources[{index}] defines peer({}) {} more than once", go_quote(peer), go_quote(name))]
    DuplicatePeerSource {
        /// Position in the list.
        index: usize,
        /// Name of the peer.
        peer: String,
        /// The name.
        name: String,
    },
}

/// An invalid [`Source`]. Each message starts with the name of a field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The source has no name.
    #[error("Name is required")]
    MissingName,
    /// A sameness group is set.
    #[error("SamenessGroup: Sameness groups are a Consul Enterprise feature. ")]
    SamenessGroup,
    /// The name or the peer has a misplaced wildcard.
    #[error(transparent)]
    Wildcard(#[from] WildcardError),
    /// The description is too long.
    #[error("Description exceeds maximum length {MAX_META_VALUE_BYTES}")]
    DescriptionTooLong,
    /// A legacy intention names a peer.
    #[error("Peer cannot be set by legacy intentions")]
    PeerInLegacyWrite,
    /// The metadata of a legacy intention exceeds its limits.
    #[error(transparent)]
    LegacyMeta(#[from] MetaError),
    /// A legacy intention lacks this field.
    #[error("{0} must be set")]
    MissingLegacyField(&'static str),
    /// This field is set outside the legacy API.
    #[error("{0} must be omitted")]
    UnexpectedLegacyField(&'static str),
    /// The action is neither `allow` nor `deny`.
    #[error("Action must be set to 'allow' or 'deny'")]
    InvalidAction,
    /// Both an action and L7 permissions are set.
    #[error("Action must be omitted if Permissions are specified")]
    ActionWithPermissions,
    /// L7 permissions are set, but the destination is `*`.
    #[error("Permissions cannot be specified on intentions with wildcarded destinations")]
    PermissionsOnWildcard,
    /// The type is not `consul`.
    #[error("Type must be set to 'consul'")]
    InvalidType,
    /// A permission is invalid.
    #[error("Permissions[{index}].{source}")]
    Permission {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: PermissionError,
    },
}

/// An invalid [`Permission`]. Each message starts with the name of a field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PermissionError {
    /// The action is neither `allow` nor `deny`.
    #[error("Action must be set to 'allow' or 'deny'")]
    InvalidAction,
    /// The permission has no HTTP criteria.
    #[error("HTTP is required")]
    MissingHttp,
    /// A path does not start with a slash.
    #[error("HTTP.{field} doesn't start with '/': {}", go_quote(path))]
    RelativePath {
        /// Name of the field.
        field: &'static str,
        /// The path.
        path: String,
    },
    /// More than one path condition is set.
    #[error("HTTP should only contain at most one of PathExact, PathPrefix, or PathRegex")]
    MultiplePaths,
    /// The regular expression for the path is invalid.
    #[error("HTTP.{0}")]
    PathRegex(#[source] MatcherError),
    /// A header condition is incomplete or ambiguous.
    #[error("HTTP.Header[{index}] {source}")]
    Header {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: HeaderError,
    },
    /// A header condition has an invalid name or regular expression.
    #[error("HTTP.Header[{index}].{source}")]
    HeaderMatcher {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: MatcherError,
    },
    /// The list of methods is invalid.
    #[error("HTTP.{0}")]
    Methods(#[source] MethodError),
    /// The HTTP criteria have no condition.
    #[error("HTTP should not be empty")]
    EmptyHttp,
}

/// An invalid [`HeaderPermission`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The header has no name.
    #[error("missing required Name field")]
    MissingName,
    /// No condition is set, or more than one.
    #[error("should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex")]
    NotOneCondition,
    /// `IgnoreCase` is set on a condition that it does not apply to.
    #[error("should set one of Exact, Prefix, Suffix, or Contains when using IgnoreCase")]
    UnexpectedIgnoreCase,
}

/// A misplaced wildcard in an intention.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WildcardError {
    /// The wildcard is only part of the name.
    #[error("Name: wildcard character '*' cannot be used with partial values")]
    PartialName,
    /// The peer name contains a wildcard.
    #[error("Peer: cannot use wildcard '*' in peer")]
    Peer,
}

/// A JWT requirement lists a provider without a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("JWT provider name is required")]
pub struct MissingProviderName;
