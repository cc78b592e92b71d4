//! Generates the OpenAPI 3.1 document of the HTTP API.
//!
//! Each endpoint module lists an [`Operation`] for every method of its routes, directly below its
//! route table. Request schemas come from the [`Shape`]s that the handlers decode with. The agent
//! serves the document at `/v1/openapi.json`, and tests write it to `docs/openapi.json` and render
//! `docs/http-api.md` from it.
//!
//! The unit tests compare the operations with the route table and with the parameters that the
//! handlers read. `tests/it/matrix/openapi.rs` checks ACLs and features against a running agent.

#[cfg(test)]
mod docs_page;
pub mod operation;
#[cfg(test)]
mod tests;

use crate::decode::shape::{FieldType, Shape};
use crate::endpoints::{
    acl, agent, agent_checks, agent_connect, agent_services, catalog, config_entries, connect, coordinate,
    discovery_chain, event, federation, health, intentions, keyring, kv, metrics_proxy, openapi, operator, peering,
    query, session, snapshot, status, txn, ui, virtual_ip,
};
use operation::{
    ALWAYS_CACHED, BLOCKING, BodyFormat, CACHED, CONSISTENCY, DATACENTER, FILTERING, HASH_BLOCKING, Operation, PUBLIC,
    Param, ParamKind, STALE,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A group of operations: a tag in the document, and a heading on the page.
struct Section {
    title: &'static str,
    description: &'static str,
    modules: &'static [&'static [Operation]],
}

static SECTIONS: &[Section] = &[
    Section {
        title: "Status",
        description: "The Raft leader and peers, and this document.",
        modules: &[status::OPERATIONS, openapi::OPERATIONS],
    },
    Section { title: "Agent", description: "The agent that receives the request.", modules: &[agent::OPERATIONS] },
    Section {
        title: "Agent services and checks",
        description: "The services and health checks that are registered with this agent.",
        modules: &[agent_services::OPERATIONS, agent_checks::OPERATIONS],
    },
    Section {
        title: "Catalog",
        description: "The nodes and services of a datacenter.",
        modules: &[catalog::OPERATIONS],
    },
    Section {
        title: "Health",
        description: "The health checks in the catalog, and service instances with their checks.",
        modules: &[health::OPERATIONS],
    },
    Section {
        title: "KV store and transactions",
        description: "The key/value store, and atomic operations on keys and the catalog.",
        modules: &[kv::OPERATIONS, txn::OPERATIONS],
    },
    Section {
        title: "Sessions",
        description: "Sessions hold locks on keys for as long as their checks and TTL allow.",
        modules: &[session::OPERATIONS],
    },
    Section {
        title: "Prepared queries",
        description: "Stored service lookups with templates and failover.",
        modules: &[query::OPERATIONS],
    },
    Section { title: "Events", description: "User events.", modules: &[event::OPERATIONS] },
    Section {
        title: "Network coordinates",
        description: "Coordinates estimate the round-trip time between nodes.",
        modules: &[coordinate::OPERATIONS],
    },
    Section {
        title: "ACLs",
        description: "Tokens, policies, roles, auth methods and binding rules. These endpoints return 401 \
                      while ACLs are disabled.",
        modules: &[acl::OPERATIONS],
    },
    Section {
        title: "Config entries",
        description: "The central configuration of the service mesh, and the discovery chains compiled from it.",
        modules: &[config_entries::OPERATIONS, discovery_chain::OPERATIONS],
    },
    Section {
        title: "Intentions",
        description: "Intentions control which services may connect. The `intentions` field of a `service` \
                      rule grants `intention:read` and `intention:write`.",
        modules: &[intentions::OPERATIONS],
    },
    Section {
        title: "Mesh certificates",
        description: "The CA, and the endpoints with which proxies and mesh-native applications do mTLS.",
        modules: &[connect::OPERATIONS, agent_connect::OPERATIONS],
    },
    Section {
        title: "Cluster peering",
        description: "Connections to other clusters.",
        modules: &[peering::OPERATIONS],
    },
    Section {
        title: "Operator",
        description: "Raft, Autopilot, gossip encryption keys and snapshots.",
        modules: &[operator::OPERATIONS, keyring::OPERATIONS, snapshot::OPERATIONS],
    },
    Section {
        title: "Internal",
        description: "Endpoints for the web UI and other components. They can change between releases.",
        modules: &[ui::OPERATIONS, metrics_proxy::OPERATIONS, federation::OPERATIONS, virtual_ip::OPERATIONS],
    },
];

impl Section {
    fn operations(&self) -> impl Iterator<Item = &'static Operation> + use<> {
        self.modules.iter().copied().flatten()
    }
}

/// The parameters that features imply, each with the features that imply it.
const COMMON_PARAMS: &[(u8, Param)] = &[
    (DATACENTER, Param::string("dc", "The datacenter. Defaults to the agent's own.")),
    (BLOCKING, Param::integer("index", "Waits for a change after this `X-Consul-Index`.")),
    (HASH_BLOCKING, Param::string("hash", "Waits until the `X-Consul-ContentHash` differs from this one.")),
    (BLOCKING | HASH_BLOCKING, Param::string("wait", "The maximum time to block, such as `30s`.")),
    (CONSISTENCY, STALE),
    (
        CONSISTENCY,
        Param::string("max_stale", "Like `stale`, but uses the leader if the server lags by more than this."),
    ),
    (CONSISTENCY, Param::flag("consistent", "Makes the read linearizable.")),
    (CONSISTENCY, Param::flag("leader", "Uses the default mode even if `discovery_max_stale` is set.")),
    (CACHED, Param::flag("cached", "Reads through the agent cache.")),
    (FILTERING, Param::string("filter", "Returns only the results that match this expression.")),
];

/// Returns the document as indented JSON.
pub fn to_json() -> String {
    format!("{:#}\n", document())
}

fn document() -> Value {
    let mut schemas = Schemas::default();
    let mut paths = json!({});
    for section in SECTIONS {
        for operation in section.operations() {
            paths[operation.path][operation.method.to_lowercase()] = describe(operation, section, &mut schemas);
        }
    }
    let tags: Vec<Value> =
        SECTIONS.iter().map(|section| json!({ "name": section.title, "description": section.description })).collect();
    let parameters: Map<String, Value> =
        COMMON_PARAMS.iter().map(|(_, param)| (param.name.to_owned(), parameter(param))).collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tribune HTTP API",
            "version": "v1",
            "description": "The Consul-compatible HTTP API of a Tribune agent. Each operation lists the ACL \
                            permissions that it needs in `x-required-acls`, and its support for blocking \
                            queries, consistency modes, caching and filtering in `x-features`.",
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "servers": [
            { "url": "/", "description": "The agent that served this document." },
            { "url": "http://127.0.0.1:8500", "description": "The default address of the local agent." },
        ],
        "security": [{ "token": [] }, { "bearer": [] }, {}],
        "tags": tags,
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": { "type": "apiKey", "in": "header", "name": "X-Consul-Token" },
                "bearer": { "type": "http", "scheme": "bearer" },
            },
            "parameters": parameters,
            "headers": {
                "X-Consul-Index": {
                    "description": "The value of `index` for the next blocking query.",
                    "schema": { "type": "integer" },
                },
            },
            "responses": {
                "Error": {
                    "description": "An error message.",
                    "content": { "text/plain": { "schema": { "type": "string" } } },
                },
            },
            "schemas": schemas.definitions,
        },
    })
}

/// Builds an Operation Object.
fn describe(operation: &Operation, section: &Section, schemas: &mut Schemas) -> Value {
    let mut object = json!({
        "tags": [section.title],
        "operationId": operation.summary.to_lowercase().replace(' ', "_"),
        "summary": operation.summary,
    });
    if !operation.description.is_empty() {
        object["description"] = operation.description.into();
    }
    if operation.acls == PUBLIC {
        object["security"] = json!([]);
    }
    object["x-required-acls"] = operation.acls.into();
    object["x-features"] = features(operation);
    let common = COMMON_PARAMS.iter().filter(|(features, _)| operation.has(*features));
    let common = common.map(|(_, param)| reference("parameters", param.name));
    object["parameters"] = operation.params.iter().map(parameter).chain(common).collect();
    if let Some((format, description)) = operation.body {
        let content = match format {
            BodyFormat::Object(name, shape) => json!({ "application/json": { "schema": schemas.define(name, shape) } }),
            BodyFormat::Array(array) => json!({ "application/json": { "schema": schemas.schema_for(array, "") } }),
            BodyFormat::Binary => json!({ "application/octet-stream": {} }),
        };
        object["requestBody"] =
            json!({ "description": description, "required": !operation.body_is_optional, "content": content });
    }
    object["responses"] = responses(operation);
    object
}

fn features(operation: &Operation) -> Value {
    let variant = |variants: [(u8, &str); 2]| {
        variants.into_iter().find(|(feature, _)| operation.has(*feature)).map_or("none", |(_, name)| name).to_owned()
    };
    json!({
        "blocking": variant([(BLOCKING, "index"), (HASH_BLOCKING, "hash")]),
        "consistency": operation.has(CONSISTENCY),
        "cache": variant([(CACHED, "optional"), (ALWAYS_CACHED, "always")]),
        "filtering": operation.has(FILTERING),
    })
}

fn responses(operation: &Operation) -> Value {
    let mut success = match operation.response {
        Some((content_type, description)) => json!({ "description": description, "content": { content_type: {} } }),
        None => json!({ "description": "An empty body." }),
    };
    if operation.has(BLOCKING) {
        success["headers"]["X-Consul-Index"] = reference("headers", "X-Consul-Index");
    }
    let mut responses = json!({ "200": success });
    for (status, description) in operation.statuses {
        responses[status.to_string()] = json!({ "description": description });
    }
    responses["default"] = reference("responses", "Error");
    responses
}

fn parameter(param: &Param) -> Value {
    let schema = match param.kind {
        ParamKind::Path | ParamKind::String => json!({ "type": "string" }),
        // Generated clients must not send `false`, which would also set the flag.
        ParamKind::Flag => json!({ "type": "boolean", "enum": [true] }),
        ParamKind::Integer => json!({ "type": "integer", "minimum": 0 }),
        ParamKind::Boolean => json!({ "type": "boolean" }),
        ParamKind::List => json!({ "type": "array", "items": { "type": "string" } }),
    };
    json!({
        "name": param.name,
        "in": if param.kind == ParamKind::Path { "path" } else { "query" },
        "description": param.description,
        "required": param.required,
        "schema": schema,
    })
}

fn reference(kind: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{kind}/{name}") })
}

/// Converts the decoder's schemas to JSON Schema, and collects the named ones.
#[derive(Default)]
struct Schemas {
    /// The shapes seen so far. A shape is added before its fields, because shapes can be recursive.
    names: Vec<(&'static Shape, String)>,
    definitions: BTreeMap<String, Value>,
}

impl Schemas {
    /// Returns the schema of a type. An object is named after its Go type, or `fallback` if another
    /// shape already has that name.
    fn schema_for(&mut self, kind: &FieldType, fallback: &str) -> Value {
        match kind {
            FieldType::Text | FieldType::Named(_) => json!({ "type": "string" }),
            FieldType::Bool => json!({ "type": "boolean" }),
            FieldType::Int => json!({ "type": "integer" }),
            FieldType::Uint => json!({ "type": "integer", "minimum": 0 }),
            FieldType::Float => json!({ "type": "number" }),
            FieldType::Duration => json!({ "type": ["string", "integer"], "format": "go-duration" }),
            FieldType::Base64 => json!({ "type": "string", "contentEncoding": "base64" }),
            FieldType::Any => json!({}),
            FieldType::AnyMap => json!({ "type": "object" }),
            FieldType::Ignored => json!({ "description": "Accepted and ignored." }),
            FieldType::List(item, _) => json!({ "type": "array", "items": self.schema_for(item, fallback) }),
            FieldType::Map(item, _) => {
                json!({ "type": "object", "additionalProperties": self.schema_for(item, fallback) })
            }
            FieldType::Object(shape) => {
                let name = shape.go_type.rsplit('.').next().unwrap_or(fallback);
                let is_taken = self.names.iter().any(|(_, taken)| taken == name);
                self.define(if is_taken { fallback } else { name }, shape)
            }
        }
    }

    /// Returns a reference to a shape's schema, and defines it as `name` on first use.
    fn define(&mut self, name: &str, shape: &'static Shape) -> Value {
        if let Some((_, name)) = self.names.iter().find(|(known, _)| std::ptr::eq(*known, shape)) {
            return reference("schemas", name);
        }
        self.names.push((shape, name.to_owned()));
        let mut properties = Map::new();
        for field in shape.fields.iter().copied().flatten() {
            let mut schema = self.schema_for(&field.kind, &format!("{name}{}", field.name));
            if !field.aliases.is_empty() {
                schema["x-aliases"] = json!(field.aliases);
            }
            properties.insert(field.name.to_owned(), schema);
        }
        let previous = self.definitions.insert(name.to_owned(), json!({ "type": "object", "properties": properties }));
        debug_assert!(previous.is_none(), "two schemas are named {name}");
        reference("schemas", name)
    }
}
