//! The `mesh` config entry: mesh-wide settings (`spec/mesh.md` 2.9).

use super::Validate;
use super::parts::*;
use crate::ErrorList;
use crate::shape::records;
use tribune_types::Index;

/// The fixed name of the `mesh` entry. It never appears in a request or response body.
pub const MESH: &str = "mesh";

records! {
    /// Mesh-wide settings.
    MeshDefaults {
        /// Transparent proxy settings.
        "TransparentProxy" => transparent_proxy: MeshTransparentProxy;
        /// Allows services to enable permissive mTLS.
        "AllowEnablingPermissiveMutualTLS" => allow_enabling_permissive_mutual_tls: bool;
        /// Makes proxies reject routes to unknown clusters.
        "ValidateClusters" => validate_clusters: bool;
        /// TLS versions and cipher suites.
        "TLS" => tls: Option<MeshTls>;
        /// HTTP settings.
        "HTTP" => http: Option<MeshHttp>;
        /// Cluster peering settings.
        "Peering" => peering: Option<MeshPeering>;
        /// Metadata.
        "Meta" => meta: Meta;
        /// Content hash, used to compare entries.
        "Hash" => hash: u64;
        /// Raft index of the insert.
        "CreateIndex" => create_index: Index, always;
        /// Raft index of the last change.
        "ModifyIndex" => modify_index: Index, always;
    }

    /// Mesh-wide transparent proxy settings.
    MeshTransparentProxy {
        /// Blocks traffic to destinations outside the mesh.
        "MeshDestinationsOnly" => mesh_destinations_only: bool, always;
    }

    /// TLS versions and cipher suites between proxies.
    MeshTls {
        /// Settings for inbound connections.
        "Incoming" => incoming: Option<TlsBounds>;
        /// Settings for outbound connections.
        "Outgoing" => outgoing: Option<TlsBounds>;
    }

    /// Mesh-wide HTTP settings.
    MeshHttp {
        /// Removes the `x-forwarded-client-cert` header from requests to services.
        "SanitizeXForwardedClientCert" => sanitize_x_forwarded_client_cert: bool, always;
        /// Settings for inbound requests.
        "Incoming" => incoming: Option<MeshIncoming>;
    }

    /// Settings for inbound HTTP requests.
    MeshIncoming {
        /// Normalization of paths and headers.
        "RequestNormalization" => request_normalization: Option<Normalization>;
    }

    /// Normalization applied to paths and headers before L7 intentions are evaluated.
    Normalization {
        /// Disables path normalization, which lets clients bypass path-based intentions.
        "InsecureDisablePathNormalization" => insecure_disable_path_normalization: bool, always;
        /// Merges consecutive slashes.
        "MergeSlashes" => merge_slashes: bool, always;
        /// Action for paths with escaped slashes.
        "PathWithEscapedSlashesAction" => path_with_escaped_slashes_action: String, always;
        /// Action for headers whose names contain underscores.
        "HeadersWithUnderscoresAction" => headers_with_underscores_action: String, always;
    }

    /// Mesh-wide cluster peering settings.
    MeshPeering {
        /// Sends control plane traffic between peers through mesh gateways.
        "PeerThroughMeshGateways" => peer_through_mesh_gateways: bool, always;
    }
}

/// Valid actions for paths with escaped slashes.
const ESCAPED_SLASH_ACTIONS: [&str; 5] = [
    "IMPLEMENTATION_SPECIFIC_DEFAULT",
    "KEEP_UNCHANGED",
    "REJECT_REQUEST",
    "UNESCAPE_AND_REDIRECT",
    "UNESCAPE_AND_FORWARD",
];

/// Valid actions for headers with underscores.
const UNDERSCORE_ACTIONS: [&str; 3] = ["ALLOW", "REJECT_REQUEST", "DROP_HEADER"];

impl Normalization {
    fn check(&self) -> Result<(), MeshDefaultsError> {
        let actions = [
            ("PathWithEscapedSlashesAction", &self.path_with_escaped_slashes_action, &ESCAPED_SLASH_ACTIONS[..]),
            ("HeadersWithUnderscoresAction", &self.headers_with_underscores_action, &UNDERSCORE_ACTIONS[..]),
        ];
        for (name, action, known) in actions {
            if !action.is_empty() && !known.contains(&action.as_str()) {
                return Err(MeshDefaultsError::UnknownAction { field: name, value: action.to_owned(), allowed: known });
            }
        }
        Ok(())
    }
}

impl MeshDefaults {
    /// Returns whether the `x-forwarded-client-cert` header is removed from requests to services.
    pub fn sanitizes_client_cert(&self) -> bool {
        self.http.as_ref().is_some_and(|http| http.sanitize_x_forwarded_client_cert)
    }

    /// Returns the normalization settings for inbound requests, if any.
    pub fn normalization(&self) -> Option<&Normalization> {
        self.http.as_ref()?.incoming.as_ref()?.request_normalization.as_ref()
    }
}

impl Validate for MeshDefaults {
    type Error = MeshDefaultsError;

    fn check(&self) -> Result<(), MeshDefaultsError> {
        check_meta(&self.meta)?;
        let directions = self.tls.as_ref().map_or([None, None], |tls| [tls.incoming.as_ref(), tls.outgoing.as_ref()]);
        for (name, bounds) in ["incoming", "outgoing"].into_iter().zip(directions) {
            let Some(TlsBounds { tls_min_version, tls_max_version, cipher_suites }) = bounds else { continue };
            let checked = check_tls(tls_min_version, tls_max_version, cipher_suites);
            checked.map_err(|source| MeshDefaultsError::Tls { direction: name, source })?;
        }
        self.normalization().map_or(Ok(()), Normalization::check)
    }

    fn warnings(&self) -> Vec<String> {
        let warning = "AllowEnablingPermissiveMutualTLS=true: anyone who can write a service's defaults can open it to callers \
                    without certificates. Set it to false again when all services are in the mesh.";
        if self.allow_enabling_permissive_mutual_tls { vec![warning.to_owned()] } else { Vec::new() }
    }
}

/// An invalid `mesh` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshDefaultsError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The TLS settings are invalid.
    #[error("error in {direction} TLS configuration: {source}")]
    Tls {
        /// `incoming` or `outgoing`.
        direction: &'static str,
        /// The cause.
        source: TlsError,
    },
    /// A request normalization action is unknown.
    #[error(
        "error in HTTP incoming request normalization configuration: no matching {field} value found for {value}, \
         please specify one of [{}]",
        allowed.join(", ")
    )]
    UnknownAction {
        /// Name of the field.
        field: &'static str,
        /// The given value.
        value: String,
        /// The allowed values.
        allowed: &'static [&'static str],
    },
}
