//! How the head of a request is read before rules look at it. For callers of the mesh the `mesh` entry decides (`spec/mesh.md` 2.9), with
//! the meaning that its words have for Envoy. Rules, routes and the application all see what comes of it.

use crate::matching::{envoy_normalized, merged, straight, unescaped};
use hyper::StatusCode;
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use std::borrow::Cow;
use tribune_mesh::entries::MeshDefaults;
use tribune_mesh::entries::whole::Normalization;

/// What is made of paths and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// Paths are taken as they are written, detours and all.
    pub literal: bool,
    /// The application is not told who calls.
    pub hides_callers: bool,
    /// The listener accepts mesh connections and enforces intentions.
    pub from_mesh: bool,
    merges: bool,
    slashes: Slashes,
    underscores: Underscores,
}

/// What becomes of slashes that are written as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slashes {
    Keep,
    Reject,
    Redirect,
    Forward,
}

/// What becomes of headers with underscores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Underscores {
    Allow,
    Reject,
    Drop,
}

/// Why a request goes no further.
#[derive(Debug, PartialEq, Eq)]
pub struct Objection {
    /// The status that says so.
    pub status: StatusCode,
    /// The same for people.
    pub why: &'static str,
}

impl Reading {
    /// How requests of callers of the mesh are read.
    pub fn inwards(mesh: Option<&MeshDefaults>) -> Reading {
        let hides_callers = mesh.is_some_and(MeshDefaults::hides_callers);
        Reading { hides_callers, from_mesh: true, ..Reading::new(mesh.and_then(MeshDefaults::normalization)) }
    }

    /// Returns the normalization for exposed paths, whose requests go straight to the application.
    pub fn exposed(mesh: Option<&MeshDefaults>) -> Reading {
        Reading::new(mesh.and_then(MeshDefaults::normalization))
    }

    /// How requests of applications and of strangers are read, which go on to where the entry holds. A path that is to stay as it was written
    /// stays so from here on.
    pub fn outwards(mesh: Option<&MeshDefaults>) -> Reading {
        let literal = Reading::new(mesh.and_then(MeshDefaults::normalization)).literal;
        Reading { literal, ..Reading::new(None) }
    }

    /// What an entry wants; without one detours are taken out of paths.
    fn new(told: Option<&Normalization>) -> Reading {
        let word = |of: fn(&Normalization) -> &String| told.map(of).map_or("", String::as_str);
        Reading {
            literal: told.is_some_and(|told| told.insecure_disable_path_normalization),
            hides_callers: false,
            from_mesh: false,
            merges: told.is_some_and(|told| told.merge_slashes),
            slashes: match word(|told| &told.path_with_escaped_slashes_action) {
                "REJECT_REQUEST" => Slashes::Reject,
                "UNESCAPE_AND_REDIRECT" => Slashes::Redirect,
                "UNESCAPE_AND_FORWARD" => Slashes::Forward,
                _ => Slashes::Keep,
            },
            underscores: match word(|told| &told.headers_with_underscores_action) {
                "REJECT_REQUEST" => Underscores::Reject,
                "DROP_HEADER" => Underscores::Drop,
                _ => Underscores::Allow,
            },
        }
    }

    /// Brings a head into the form in which everybody sees it from here on.
    ///
    /// # Errors
    /// It is refused. A redirection leads to the path that the head has then.
    pub fn read(self, head: &mut Parts) -> Result<(), Objection> {
        let refuse = |status, why| Err(Objection { status, why });
        let names: Vec<_> = match self.underscores {
            Underscores::Allow => Vec::new(),
            _ => head.headers.keys().filter(|name| name.as_str().contains('_')).cloned().collect(),
        };
        if !names.is_empty() && self.underscores == Underscores::Reject {
            return refuse(StatusCode::BAD_REQUEST, "Headers with underscores are refused");
        }
        names.iter().for_each(|name| drop(head.headers.remove(name)));
        let mut path = Cow::Borrowed(head.uri.path());
        let mut is_unescaped = false;
        if self.slashes != Slashes::Keep
            && let Cow::Owned(plain) = unescaped(&path)
        {
            if self.slashes == Slashes::Reject {
                return refuse(StatusCode::BAD_REQUEST, "Paths with escaped slashes are refused");
            }
            (path, is_unescaped) = (plain.into(), true);
        }
        if self.from_mesh && !self.literal && path.contains("%00") {
            return refuse(StatusCode::BAD_REQUEST, "The path contains a NUL byte");
        }
        if !self.literal
            && let Cow::Owned(short) = straight(&path)
        {
            // In `/a%2Fb/../c`, the segment that `..` removes depends on when `%2F` is decoded.
            if self.from_mesh && envoy_normalized(&path) != envoy_normalized(&short) {
                return refuse(StatusCode::BAD_REQUEST, "The path is ambiguous");
            }
            path = short.into();
        }
        if self.merges && path.contains("//") {
            path = merged(&path).into();
        }
        if let Cow::Owned(path) = path {
            replace(head, path);
        }
        if is_unescaped && self.slashes == Slashes::Redirect {
            return refuse(StatusCode::TEMPORARY_REDIRECT, "The path is written otherwise");
        }
        Ok(())
    }
}

fn replace(head: &mut Parts, path: String) {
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

    fn reading(told: Value) -> Reading {
        let entry = json!({ "Kind": "mesh", "HTTP": { "Incoming": { "RequestNormalization": told } } });
        let entry = tribune_mesh::ConfigEntry::read(entry).expect("an entry");
        let mesh = tribune_mesh::entries::MeshDefaults::of(&entry).expect("one of the mesh");
        Reading::inwards(Some(mesh))
    }

    #[test]
    fn paths_are_read_as_the_entry_wants() {
        let (refused, redirected) = (Err(400), Err(307));
        let slashes = |action: &str| json!({ "PathWithEscapedSlashesAction": action });
        let merging = |action: &str| json!({ "PathWithEscapedSlashesAction": action, "MergeSlashes": true });
        let insecure = json!({ "InsecureDisablePathNormalization": true });
        // What the entry says, the path, what comes of it and the path then.
        let cases = [
            (json!({}), "/a/../b//c%2Fd?x=/../y", Ok(()), "/b//c%2Fd?x=/../y"),
            (json!({ "MergeSlashes": true }), "//a///b%2F/?x=//", Ok(()), "/a/b%2F/?x=//"),
            (json!({}), "/a%2Fb/../c", refused, "/a%2Fb/../c"),
            (json!({}), "/a%00", refused, "/a%00"),
            (insecure.clone(), "/a/../%62//c", Ok(()), "/a/../%62//c"),
            (slashes("KEEP_UNCHANGED"), "/a%2Fb", Ok(()), "/a%2Fb"),
            (slashes("IMPLEMENTATION_SPECIFIC_DEFAULT"), "/a%2Fb", Ok(()), "/a%2Fb"),
            (slashes("REJECT_REQUEST"), "/a%5cb", refused, "/a%5cb"),
            (slashes("REJECT_REQUEST"), "/a/%62?x=%2F", Ok(()), "/a/b?x=%2F"),
            (slashes("UNESCAPE_AND_REDIRECT"), "/a%2F..%2fadmin?x=1", redirected, "/admin?x=1"),
            (slashes("UNESCAPE_AND_REDIRECT"), "/a/../b", Ok(()), "/b"),
            (slashes("UNESCAPE_AND_FORWARD"), "/a%5C..%2Fadmin", Ok(()), "/admin"),
            (merging("UNESCAPE_AND_FORWARD"), "/%2Fadmin", Ok(()), "/admin"),
        ];
        for (told, path, expected, seen) in cases {
            let mut head = Request::builder().uri(path).body(()).expect("a request").into_parts().0;
            let read = reading(told.clone()).read(&mut head).map_err(|objection| objection.status.as_u16());
            assert_eq!((read, head.uri.to_string().as_str()), (expected, seen), "{told} {path}");
        }
    }

    #[test]
    fn headers_with_underscores_pass_go_or_end_the_request() {
        for (action, expected) in [("", Ok(2)), ("ALLOW", Ok(2)), ("DROP_HEADER", Ok(1)), ("REJECT_REQUEST", Err(400))]
        {
            let request = Request::builder().uri("/").header("x_user", "a").header("x-user", "b");
            let mut head = request.body(()).expect("a request").into_parts().0;
            let read = reading(json!({ "HeadersWithUnderscoresAction": action })).read(&mut head);
            let left = read.map(|()| head.headers.len()).map_err(|objection| objection.status.as_u16());
            assert_eq!(left, expected, "{action}");
        }
    }
}
