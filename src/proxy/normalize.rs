//! Request normalization, applied before authorization. For inbound mesh requests the `mesh` entry
//! configures it, with Envoy's semantics (`spec/mesh.md` 2.9). Rules, routes and the application
//! all see the normalized request.

use crate::matching::{envoy_normalized, merge_slashes, normalize_path, unescape_slashes};
use hyper::StatusCode;
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use std::borrow::Cow;
use tribune_mesh::entries::MeshDefaults;
use tribune_mesh::entries::mesh::Normalization;

/// The normalization settings for paths and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Normalizer {
    /// Disables path normalization, so dot segments are preserved.
    pub literal: bool,
    /// Omits the `x-forwarded-client-cert` header.
    pub sanitize_xfcc: bool,
    /// The listener accepts mesh connections and enforces intentions.
    pub from_mesh: bool,
    merges_slashes: bool,
    slashes: Slashes,
    underscores: Underscores,
}

/// The action for percent-encoded slashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slashes {
    Keep,
    Reject,
    Redirect,
    Forward,
}

/// The action for headers whose names contain underscores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Underscores {
    Allow,
    Reject,
    Drop,
}

/// The reason why a request is rejected or redirected.
#[derive(Debug, PartialEq, Eq)]
pub struct RejectReason {
    /// Response status.
    pub status: StatusCode,
    /// Message for the client.
    pub reason: &'static str,
}

impl Normalizer {
    /// Returns the normalization for inbound mesh requests.
    pub fn inbound(mesh: Option<&MeshDefaults>) -> Normalizer {
        let sanitize_xfcc = mesh.is_some_and(MeshDefaults::sanitizes_client_cert);
        Normalizer { sanitize_xfcc, from_mesh: true, ..Normalizer::new(mesh.and_then(MeshDefaults::normalization)) }
    }

    /// Returns the normalization for exposed paths, whose requests go straight to the application.
    pub fn exposed(mesh: Option<&MeshDefaults>) -> Normalizer {
        Normalizer::new(mesh.and_then(MeshDefaults::normalization))
    }

    /// Returns the normalization for requests from local applications and external clients. The
    /// destination's proxy applies the `mesh` entry, but if that disables path normalization, the
    /// path is left unchanged here too.
    pub fn outbound(mesh: Option<&MeshDefaults>) -> Normalizer {
        let literal = Normalizer::new(mesh.and_then(MeshDefaults::normalization)).literal;
        Normalizer { literal, ..Normalizer::new(None) }
    }

    /// Converts the settings of the `mesh` entry. By default, only the path is normalized.
    fn new(settings: Option<&Normalization>) -> Normalizer {
        let action = |field: fn(&Normalization) -> &String| settings.map(field).map_or("", String::as_str);
        Normalizer {
            literal: settings.is_some_and(|settings| settings.insecure_disable_path_normalization),
            sanitize_xfcc: false,
            from_mesh: false,
            merges_slashes: settings.is_some_and(|settings| settings.merge_slashes),
            slashes: match action(|settings| &settings.path_with_escaped_slashes_action) {
                "REJECT_REQUEST" => Slashes::Reject,
                "UNESCAPE_AND_REDIRECT" => Slashes::Redirect,
                "UNESCAPE_AND_FORWARD" => Slashes::Forward,
                _ => Slashes::Keep,
            },
            underscores: match action(|settings| &settings.headers_with_underscores_action) {
                "REJECT_REQUEST" => Underscores::Reject,
                "DROP_HEADER" => Underscores::Drop,
                _ => Underscores::Allow,
            },
        }
    }

    /// Normalizes a request head in place.
    ///
    /// # Errors
    /// Returns the status and message if the request is rejected. For a redirect, the head contains
    /// the new path.
    pub fn normalize(self, head: &mut Parts) -> Result<(), RejectReason> {
        let reject = |status, reason| Err(RejectReason { status, reason });
        let names: Vec<_> = match self.underscores {
            Underscores::Allow => Vec::new(),
            _ => head.headers.keys().filter(|name| name.as_str().contains('_')).cloned().collect(),
        };
        if !names.is_empty() && self.underscores == Underscores::Reject {
            return reject(StatusCode::BAD_REQUEST, "Headers with underscores are not allowed");
        }
        names.iter().for_each(|name| drop(head.headers.remove(name)));
        let mut path = Cow::Borrowed(head.uri.path());
        let mut is_unescaped = false;
        if self.slashes != Slashes::Keep
            && let Cow::Owned(plain) = unescape_slashes(&path)
        {
            if self.slashes == Slashes::Reject {
                return reject(StatusCode::BAD_REQUEST, "Paths with escaped slashes are not allowed");
            }
            (path, is_unescaped) = (plain.into(), true);
        }
        if self.from_mesh && !self.literal && path.contains("%00") {
            return reject(StatusCode::BAD_REQUEST, "The path contains a NUL byte");
        }
        if !self.literal
            && let Cow::Owned(normalized) = normalize_path(&path)
        {
            // In `/a%2Fb/../c`, the segment that `..` removes depends on when `%2F` is decoded.
            if self.from_mesh && envoy_normalized(&path) != envoy_normalized(&normalized) {
                return reject(StatusCode::BAD_REQUEST, "The path is ambiguous");
            }
            path = normalized.into();
        }
        if self.merges_slashes && path.contains("//") {
            path = merge_slashes(&path).into();
        }
        if let Cow::Owned(path) = path {
            replace_path(head, path);
        }
        if is_unescaped && self.slashes == Slashes::Redirect {
            return reject(StatusCode::TEMPORARY_REDIRECT, "Redirecting to the normalized path");
        }
        Ok(())
    }
}

fn replace_path(head: &mut Parts, path: String) {
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = std::mem::take(&mut head.uri).into_parts();
    parts.path_and_query = PathAndQuery::try_from(path + &query).ok();
    head.uri = hyper::Uri::from_parts(parts).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;
    use serde_json::{Value, json};

    fn normalizer(settings: Value) -> Normalizer {
        let entry = json!({ "Kind": "mesh", "HTTP": { "Incoming": { "RequestNormalization": settings } } });
        let entry = tribune_mesh::ConfigEntry::read(entry).expect("an entry");
        let mesh = tribune_mesh::entries::MeshDefaults::of(&entry).expect("a mesh entry");
        Normalizer::inbound(Some(mesh))
    }

    #[test]
    fn paths_are_normalized_as_configured() {
        let (rejected, redirected) = (Err(400), Err(307));
        let slashes = |action: &str| json!({ "PathWithEscapedSlashesAction": action });
        let merging = |action: &str| json!({ "PathWithEscapedSlashesAction": action, "MergeSlashes": true });
        let insecure = json!({ "InsecureDisablePathNormalization": true });
        // Each case has the settings, the input path, the result and the normalized path.
        let cases = [
            (json!({}), "/a/../b//c%2Fd?x=/../y", Ok(()), "/b//c%2Fd?x=/../y"),
            (json!({ "MergeSlashes": true }), "//a///b%2F/?x=//", Ok(()), "/a/b%2F/?x=//"),
            (json!({}), "/a%2Fb/../c", rejected, "/a%2Fb/../c"),
            (json!({}), "/a%00", rejected, "/a%00"),
            (insecure.clone(), "/a/../%62//c", Ok(()), "/a/../%62//c"),
            (slashes("KEEP_UNCHANGED"), "/a%2Fb", Ok(()), "/a%2Fb"),
            (slashes("IMPLEMENTATION_SPECIFIC_DEFAULT"), "/a%2Fb", Ok(()), "/a%2Fb"),
            (slashes("REJECT_REQUEST"), "/a%5cb", rejected, "/a%5cb"),
            (slashes("REJECT_REQUEST"), "/a/%62?x=%2F", Ok(()), "/a/b?x=%2F"),
            (slashes("UNESCAPE_AND_REDIRECT"), "/a%2F..%2fadmin?x=1", redirected, "/admin?x=1"),
            (slashes("UNESCAPE_AND_REDIRECT"), "/a/../b", Ok(()), "/b"),
            (slashes("UNESCAPE_AND_FORWARD"), "/a%5C..%2Fadmin", Ok(()), "/admin"),
            (merging("UNESCAPE_AND_FORWARD"), "/%2Fadmin", Ok(()), "/admin"),
        ];
        for (settings, path, expected, normalized_path) in cases {
            let mut head = Request::builder().uri(path).body(()).expect("a request").into_parts().0;
            let read = normalizer(settings.clone()).normalize(&mut head).map_err(|rejection| rejection.status.as_u16());
            assert_eq!((read, head.uri.to_string().as_str()), (expected, normalized_path), "{settings} {path}");
        }
    }

    #[test]
    fn underscore_headers_are_allowed_dropped_or_rejected() {
        for (action, expected) in [("", Ok(2)), ("ALLOW", Ok(2)), ("DROP_HEADER", Ok(1)), ("REJECT_REQUEST", Err(400))]
        {
            let request = Request::builder().uri("/").header("x_user", "a").header("x-user", "b");
            let mut head = request.body(()).expect("a request").into_parts().0;
            let read = normalizer(json!({ "HeadersWithUnderscoresAction": action })).normalize(&mut head);
            let left = read.map(|()| head.headers.len()).map_err(|rejection| rejection.status.as_u16());
            assert_eq!(left, expected, "{action}");
        }
    }
}
