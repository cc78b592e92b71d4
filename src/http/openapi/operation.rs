//! The types with which endpoint modules describe their routes.

use crate::decode::shape::{FieldType, Shape};

/// `?dc=` selects the datacenter.
pub const DATACENTER: u8 = 1;
/// Blocking queries with `?index=` and `?wait=`.
pub const BLOCKING: u8 = 2;
/// Blocking queries with `?hash=` and `?wait=`.
pub const HASH_BLOCKING: u8 = 4;
/// The consistency modes `?stale` and `?consistent`.
pub const CONSISTENCY: u8 = 8;
/// `?cached` reads through the agent cache.
pub const CACHED: u8 = 16;
/// Every request reads through the agent cache.
pub const ALWAYS_CACHED: u8 = 32;
/// `?filter=` selects among the results.
pub const FILTERING: u8 = 64;
/// The features of an ordinary read of the servers' state.
pub const SERVER_READ: u8 = DATACENTER | BLOCKING | CONSISTENCY;

/// The required ACLs of an operation that does not resolve the token.
pub const PUBLIC: &str = "None";

/// A service name in the path.
pub const SERVICE: Param = Param::path("service", "The service name.");
/// A node name in the path.
pub const NODE_NAME: Param = Param::path("node", "The node name.");
/// A gateway name in the path.
pub const GATEWAY: Param = Param::path("gateway", "The service name of the gateway.");
/// `?tag=`.
pub const TAG: Param = Param::list("tag", "Returns only instances that have all of these tags.");
/// `?near=`.
pub const NEAR: Param =
    Param::string("near", "Sorts by estimated round-trip time from this node. `_agent` is the agent's node.");
/// `?node-meta=`.
pub const NODE_META: Param = Param::list("node-meta", "Returns only results on nodes with this `key:value` metadata.");
/// `?peer=`.
pub const PEER: Param = Param::string("peer", "Reads the data imported from this cluster peer.");
/// `?merge-central-config`.
pub const MERGE_CENTRAL_CONFIG: Param = Param::flag(
    "merge-central-config",
    "Merges `proxy-defaults` and `service-defaults` into the definitions of proxies and gateways.",
);
/// `?stale`. [`CONSISTENCY`] includes it; this is for operations without the other modes.
pub const STALE: Param = Param::flag("stale", "Lets any server respond, even without a leader.");

/// The location and type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamKind {
    /// A placeholder in the path.
    Path,
    /// A query parameter that takes effect by its presence, whatever its value.
    Flag,
    /// A query parameter with any string.
    String,
    /// A query parameter with an unsigned integer.
    Integer,
    /// A query parameter with `true` or `false`.
    Boolean,
    /// A query parameter that may be repeated.
    List,
}

/// A path or query parameter.
#[derive(Clone, Copy, Debug)]
pub struct Param {
    pub(super) name: &'static str,
    pub(super) kind: ParamKind,
    pub(super) description: &'static str,
    pub(super) required: bool,
}

impl Param {
    const fn new(kind: ParamKind, name: &'static str, description: &'static str) -> Param {
        Param { name, kind, description, required: false }
    }

    /// Describes the placeholder `{name}` in the path.
    pub const fn path(name: &'static str, description: &'static str) -> Param {
        Param::new(ParamKind::Path, name, description).required()
    }

    /// Describes a query parameter that needs no value.
    pub const fn flag(name: &'static str, description: &'static str) -> Param {
        Param::new(ParamKind::Flag, name, description)
    }

    /// Describes a query parameter with a string value.
    pub const fn string(name: &'static str, description: &'static str) -> Param {
        Param::new(ParamKind::String, name, description)
    }

    /// Describes a query parameter with an unsigned integer value.
    pub const fn integer(name: &'static str, description: &'static str) -> Param {
        Param::new(ParamKind::Integer, name, description)
    }

    /// Describes a query parameter with a boolean value.
    pub const fn boolean(name: &'static str, description: &'static str) -> Param {
        Param::new(ParamKind::Boolean, name, description)
    }

    /// Describes a query parameter that may be repeated.
    pub const fn list(name: &'static str, description: &'static str) -> Param {
        Param::new(ParamKind::List, name, description)
    }

    /// Marks the parameter as required.
    pub const fn required(self) -> Param {
        Param { required: true, ..self }
    }
}

/// The format of a request body.
#[derive(Clone, Copy, Debug)]
pub enum BodyFormat {
    /// A JSON object, with the name of its schema in the document.
    Object(&'static str, &'static Shape),
    /// A JSON array.
    Array(&'static FieldType),
    /// Arbitrary bytes.
    Binary,
}

/// The description of one method on one path. All descriptions are Markdown.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub(super) method: &'static str,
    /// The path with placeholders. The part before the first placeholder is the route's path.
    pub(super) path: &'static str,
    /// A unique title in the imperative, from which the operation ID is derived.
    pub(super) summary: &'static str,
    pub(super) description: &'static str,
    pub(super) acls: &'static str,
    pub(super) features: u8,
    pub(super) params: &'static [Param],
    /// The format and description of the request body.
    pub(super) body: Option<(BodyFormat, &'static str)>,
    pub(super) body_is_optional: bool,
    /// The content type and description of a 200 response, or `None` if its body is empty.
    pub(super) response: Option<(&'static str, &'static str)>,
    pub(super) statuses: &'static [(u16, &'static str)],
}

impl Operation {
    const fn new(method: &'static str, path: &'static str, summary: &'static str) -> Operation {
        Operation {
            method,
            path,
            summary,
            description: "",
            acls: "",
            features: 0,
            params: &[],
            body: None,
            body_is_optional: false,
            response: None,
            statuses: &[],
        }
    }

    /// Starts the description of a GET.
    pub const fn get(path: &'static str, summary: &'static str) -> Operation {
        Operation::new("GET", path, summary)
    }

    /// Starts the description of a PUT.
    pub const fn put(path: &'static str, summary: &'static str) -> Operation {
        Operation::new("PUT", path, summary)
    }

    /// Starts the description of a POST.
    pub const fn post(path: &'static str, summary: &'static str) -> Operation {
        Operation::new("POST", path, summary)
    }

    /// Starts the description of a DELETE.
    pub const fn delete(path: &'static str, summary: &'static str) -> Operation {
        Operation::new("DELETE", path, summary)
    }

    /// Adds details that the summary leaves out.
    pub const fn description(self, description: &'static str) -> Operation {
        Operation { description, ..self }
    }

    /// Sets the required ACL permissions, each written like `` `key:read` ``.
    pub const fn acls(self, acls: &'static str) -> Operation {
        Operation { acls, ..self }
    }

    /// Sets the supported features, a combination of the flags in this module.
    pub const fn supports(self, features: u8) -> Operation {
        Operation { features, ..self }
    }

    /// Sets the parameters, except for those that the features imply.
    pub const fn params(self, params: &'static [Param]) -> Operation {
        Operation { params, ..self }
    }

    /// Sets the request body to a JSON object. `shape` is the schema that the handler decodes with.
    pub const fn json(self, name: &'static str, shape: &'static Shape, description: &'static str) -> Operation {
        Operation { body: Some((BodyFormat::Object(name, shape), description)), ..self }
    }

    /// Sets the request body to a JSON array.
    pub const fn json_array(self, array: &'static FieldType, description: &'static str) -> Operation {
        Operation { body: Some((BodyFormat::Array(array), description)), ..self }
    }

    /// Sets the request body to arbitrary bytes.
    pub const fn binary(self, description: &'static str) -> Operation {
        Operation { body: Some((BodyFormat::Binary, description)), ..self }
    }

    /// Allows the request body to be empty.
    pub const fn body_is_optional(self) -> Operation {
        Operation { body_is_optional: true, ..self }
    }

    /// Describes the JSON body of a 200 response.
    pub const fn returns(self, description: &'static str) -> Operation {
        self.returns_as("application/json", description)
    }

    /// Describes the body of a 200 response with another content type.
    pub const fn returns_as(self, content_type: &'static str, description: &'static str) -> Operation {
        Operation { response: Some((content_type, description)), ..self }
    }

    /// Describes the status codes that have a specific meaning for this operation.
    pub const fn statuses(self, statuses: &'static [(u16, &'static str)]) -> Operation {
        Operation { statuses, ..self }
    }

    /// Returns whether any of the given features is supported.
    pub(super) fn has(&self, features: u8) -> bool {
        self.features & features != 0
    }
}
