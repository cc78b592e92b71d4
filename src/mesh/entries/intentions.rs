//! The `service-intentions` config entry: authorization rules for a destination service
//! (`spec/mesh.md` 8).

use super::parts::*;
use super::routing::count;
use super::{Validate, entries};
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
pub fn check_wildcard(name: &str, peer: &str) -> Result<(), String> {
    if name != WILDCARD && name.contains('*') {
        return reject("Name: wildcard character '*' cannot be used with partial values");
    }
    if peer.contains('*') {
        return reject("Peer: cannot use wildcard '*' in peer");
    }
    Ok(())
}

impl JwtRequirement {
    fn errors(&self) -> impl Iterator<Item = String> {
        let unnamed = self.providers.iter().filter(|provider| provider.name.is_empty());
        unnamed.map(|_| "JWT provider name is required".to_owned())
    }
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
    pub fn check_sources(&self, legacy: bool) -> Result<(), String> {
        if self.name.is_empty() {
            return reject("Name is required");
        }
        check_wildcard(&self.name, "")?;
        let errors: Vec<String> = self.jwt.iter().flat_map(JwtRequirement::errors).collect();
        combine_errors(&errors)?;
        if legacy && !self.meta.is_empty() {
            return reject("Meta must be omitted for legacy intention writes");
        }
        check_meta(&self.meta)?;
        if self.sources.is_empty() {
            return reject("At least one source is required");
        }
        if self.sources.len() > MAX_ELEMENTS {
            return reject(format!("Sources has more than {MAX_ELEMENTS} elements"));
        }
        let mut seen = BTreeSet::new();
        for (at, source) in self.sources.iter().enumerate() {
            let prefix = format!("Sources[{at}]");
            source.check(&prefix, legacy, self.is_wildcard())?;
            if !seen.insert((folded(&source.name), &source.peer)) {
                let (name, peer) = (go_quote(&source.name), go_quote(&source.peer));
                let peer = if source.peer.is_empty() { String::new() } else { format!("peer({peer}) ") };
                return reject(format!("{prefix} defines {peer}{name} more than once"));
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

    fn check(&self, prefix: &str, legacy: bool, wildcard_destination: bool) -> Result<(), String> {
        if self.name.is_empty() {
            return reject(format!("{prefix}.Name is required"));
        }
        if !self.sameness_group.is_empty() {
            return reject(format!("{prefix}.SamenessGroup: Sameness groups are a Consul Enterprise feature. "));
        }
        check_wildcard(&self.name, &self.peer).map_err(|reason| format!("{prefix}.{reason}"))?;
        if self.description.len() > MAX_META_VALUE_BYTES {
            return reject(format!("{prefix}.Description exceeds maximum length {MAX_META_VALUE_BYTES}"));
        }
        self.check_legacy(prefix, legacy)?;
        let is_plain = self.permissions.is_empty();
        if (legacy || is_plain) && !is_action(&self.action) {
            return reject(format!("{prefix}.Action must be set to 'allow' or 'deny'"));
        }
        if !is_plain && !self.action.is_empty() {
            return reject(format!("{prefix}.Action must be omitted if Permissions are specified"));
        }
        if !is_plain && wildcard_destination {
            return reject(format!(
                "{prefix}.Permissions cannot be specified on intentions with wildcarded destinations"
            ));
        }
        if self.kind != CONSUL {
            return reject(format!("{prefix}.Type must be set to 'consul'"));
        }
        for (at, permission) in self.permissions.iter().enumerate() {
            permission.check(&format!("{prefix}.Permissions[{at}]"))?;
        }
        Ok(())
    }

    /// Rejects regular expressions and header names that proxies could not parse. Only new writes
    /// are checked: such a source stored by an older version remains, and denies all requests.
    /// `prefix` is prepended to field names.
    ///
    /// # Errors
    /// Returns an error that names the invalid field.
    pub fn check_matchers(&self, prefix: &str) -> Result<(), String> {
        for (at, permission) in self.permissions.iter().enumerate() {
            let Some(http) = &permission.http else { continue };
            let prefix = format!("{prefix}Permissions[{at}].HTTP");
            check_regex(&format!("{prefix}.PathRegex"), &http.path_regex)?;
            for (at, header) in http.header.iter().enumerate() {
                check_header_name(&format!("{prefix}.Header[{at}].Name"), &header.name)?;
                check_regex(&format!("{prefix}.Header[{at}].Regex"), &header.regex)?;
            }
        }
        Ok(())
    }

    /// Checks that the legacy fields are set for legacy intentions, and only for them.
    fn check_legacy(&self, prefix: &str, legacy: bool) -> Result<(), String> {
        if legacy && !self.peer.is_empty() {
            return reject(format!("{prefix}.Peer cannot be set by legacy intentions"));
        }
        if legacy {
            let errors = meta_errors(&self.legacy_meta);
            errors.first().map_or(Ok(()), |error| reject(format!("{prefix}.{error}")))?;
        }
        let fields = [
            ("LegacyMeta", !self.legacy_meta.is_empty()),
            ("LegacyCreateTime", self.legacy_create_time.is_some()),
            ("LegacyUpdateTime", self.legacy_update_time.is_some()),
            ("LegacyID", !self.legacy_id.is_empty()),
        ];
        match fields.iter().find(|(name, set)| *set != legacy && !(legacy && *name == "LegacyMeta")) {
            Some((name, _)) if legacy => reject(format!("{prefix}.{name} must be set")),
            Some((name, _)) => reject(format!("{prefix}.{name} must be omitted")),
            None => Ok(()),
        }
    }
}

impl Permission {
    fn check(&self, prefix: &str) -> Result<(), String> {
        if !is_action(&self.action) {
            return reject(format!("{prefix}.Action must be set to 'allow' or 'deny'"));
        }
        let Some(http) = &self.http else { return reject(format!("{prefix}.HTTP is required")) };
        http.check(&format!("{prefix}.HTTP"))?;
        let errors: Vec<String> = self.jwt.iter().flat_map(JwtRequirement::errors).collect();
        combine_errors(&errors)
    }
}

impl HttpPermission {
    fn check(&self, prefix: &str) -> Result<(), String> {
        for (name, path) in [("PathExact", &self.path_exact), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') {
                return reject(format!("{prefix}.{name} doesn't start with '/': {}", go_quote(path)));
            }
        }
        let paths = count([&self.path_exact, &self.path_prefix, &self.path_regex].map(|path| !path.is_empty()));
        if paths > 1 {
            return reject(format!("{prefix} should only contain at most one of PathExact, PathPrefix, or PathRegex"));
        }
        for (at, header) in self.header.iter().enumerate() {
            header.check().map_err(|reason| format!("{prefix}.Header[{at}] {reason}"))?;
        }
        check_methods(&self.methods, &format!("{prefix}."))?;
        if paths == 0 && self.header.is_empty() && self.methods.is_empty() {
            return reject(format!("{prefix} should not be empty"));
        }
        Ok(())
    }
}

impl HeaderPermission {
    fn check(&self) -> Result<(), String> {
        let HeaderPermission { name, present, exact, prefix, suffix, contains, regex, ignore_case, .. } = self;
        if name.is_empty() {
            return reject("missing required Name field");
        }
        let texts = count([exact, prefix, suffix, contains, regex].map(|text| !text.is_empty()));
        if texts + usize::from(*present) != 1 {
            return reject("should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex");
        }
        if *ignore_case && (*present || !regex.is_empty()) {
            return reject("should set one of Exact, Prefix, Suffix, or Contains when using IgnoreCase");
        }
        Ok(())
    }
}

impl Validate for ServiceIntentions {
    /// Clears legacy IDs and timestamps: writing the whole entry converts its legacy intentions.
    fn normalize(&mut self) {
        for source in &mut self.sources {
            source.legacy_id.clear();
            (source.legacy_create_time, source.legacy_update_time) = (None, None);
        }
        self.normalize_sources();
    }

    fn check(&self) -> Result<(), String> {
        self.check_sources(false)?;
        let mut sources = self.sources.iter().enumerate();
        sources.try_for_each(|(at, source)| source.check_matchers(&format!("Sources[{at}].")))
    }
}
