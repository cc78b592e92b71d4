//! Schemas of the ACL request bodies (`spec/acl-and-tls.md` 1).

use crate::decode::bodies::{INDEXES, plain};
use crate::decode::shape::{Field, FieldType, Shape, TEXT_MAP, TEXTS, field};

/// The Go type name that decode errors use for objects with a hash.
const HASHED: &str = "struct { Hash string; *structs.Alias }";

macro_rules! links {
    ($($name:ident $list:ident $go:literal;)*) => {$(
        static $name: Shape =
            plain($go, concat!("structs.", $go), &[&[field("ID", FieldType::Text), field("Name", FieldType::Text)]]);
        const $list: FieldType = FieldType::List(&FieldType::Object(&$name), concat!("[]structs.", $go));
    )*};
}

links! {
    TOKEN_POLICY_LINK TOKEN_POLICY_LINKS "ACLTokenPolicyLink";
    TOKEN_ROLE_LINK TOKEN_ROLE_LINKS "ACLTokenRoleLink";
    ROLE_POLICY_LINK ROLE_POLICY_LINKS "ACLRolePolicyLink";
}

static SERVICE_IDENTITY: Shape = plain(
    "ACLServiceIdentity",
    "structs.ACLServiceIdentity",
    &[&[field("ServiceName", FieldType::Text), field("Datacenters", TEXTS)]],
);
static NODE_IDENTITY: Shape = plain(
    "ACLNodeIdentity",
    "structs.ACLNodeIdentity",
    &[&[field("NodeName", FieldType::Text), field("Datacenter", FieldType::Text)]],
);

/// Body of a templated policy's preview.
pub(super) static VARIABLES: Shape =
    plain("ACLTemplatedPolicyVariables", "structs.ACLTemplatedPolicyVariables", &[&[field("Name", FieldType::Text)]]);
static TEMPLATED_POLICY: Shape = plain(
    "ACLTemplatedPolicy",
    "structs.ACLTemplatedPolicy",
    &[&[
        field("TemplateID", FieldType::Text),
        field("TemplateName", FieldType::Text),
        field("TemplateVariables", FieldType::Object(&VARIABLES)),
        field("Datacenters", TEXTS),
    ]],
);

const SERVICE_IDENTITIES: FieldType =
    FieldType::List(&FieldType::Object(&SERVICE_IDENTITY), "structs.ACLServiceIdentities");
const NODE_IDENTITIES: FieldType = FieldType::List(&FieldType::Object(&NODE_IDENTITY), "structs.ACLNodeIdentities");
const TEMPLATED_POLICIES: FieldType =
    FieldType::List(&FieldType::Object(&TEMPLATED_POLICY), "structs.ACLTemplatedPolicies");

/// Identities and templates, which tokens and roles share.
const IDENTITIES: &[Field] = &[
    field("ServiceIdentities", SERVICE_IDENTITIES),
    field("NodeIdentities", NODE_IDENTITIES),
    field("TemplatedPolicies", TEMPLATED_POLICIES),
];

/// Body of `/v1/acl/token`.
pub(super) static TOKEN: Shape = plain(
    "",
    "struct { ExpirationTTL interface {}; Hash string; *structs.Alias }",
    &[
        &[
            field("AccessorID", FieldType::Text),
            field("SecretID", FieldType::Text),
            field("Description", FieldType::Text),
            field("Policies", TOKEN_POLICY_LINKS),
            field("Roles", TOKEN_ROLE_LINKS),
            field("Local", FieldType::Bool),
            field("AuthMethod", FieldType::Text),
            field("ExpirationTime", FieldType::Text),
            field("ExpirationTTL", FieldType::Duration),
            field("CreateTime", FieldType::Text),
            field("Hash", FieldType::Text),
        ],
        IDENTITIES,
        INDEXES,
    ],
);

/// Body of `/v1/acl/policy`.
pub(super) static POLICY: Shape = plain(
    "",
    HASHED,
    &[
        &[
            field("ID", FieldType::Text),
            field("Name", FieldType::Text),
            field("Description", FieldType::Text),
            field("Rules", FieldType::Text),
            field("Datacenters", TEXTS),
            field("Hash", FieldType::Text),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/acl/role`.
pub(super) static ROLE: Shape = plain(
    "",
    HASHED,
    &[
        &[
            field("ID", FieldType::Text),
            field("Name", FieldType::Text),
            field("Description", FieldType::Text),
            field("Policies", ROLE_POLICY_LINKS),
            field("Hash", FieldType::Text),
        ],
        IDENTITIES,
        INDEXES,
    ],
);

/// Body of `/v1/acl/auth-method`.
pub(super) static AUTH_METHOD: Shape = plain(
    "",
    "struct { MaxTokenTTL interface {}; *structs.Alias }",
    &[
        &[
            field("Name", FieldType::Text),
            field("Type", FieldType::Text),
            field("DisplayName", FieldType::Text),
            field("Description", FieldType::Text),
            field("MaxTokenTTL", FieldType::Duration),
            field("TokenLocality", FieldType::Text),
            field("Config", FieldType::AnyMap),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/acl/binding-rule`.
pub(super) static BINDING_RULE: Shape = plain(
    "ACLBindingRule",
    "structs.ACLBindingRule",
    &[
        &[
            field("ID", FieldType::Text),
            field("Description", FieldType::Text),
            field("AuthMethod", FieldType::Text),
            field("Selector", FieldType::Text),
            field("BindType", FieldType::Text),
            field("BindName", FieldType::Text),
            field("BindVars", FieldType::Object(&VARIABLES)),
        ],
        INDEXES,
    ],
);

/// Body of `/v1/acl/bootstrap`.
pub(super) static BOOTSTRAP: Shape = plain(
    "ACLInitialTokenBootstrapRequest",
    "struct { BootstrapSecret string }",
    &[&[field("BootstrapSecret", FieldType::Text)]],
);

/// Body of `/v1/acl/login`.
pub(super) static LOGIN: Shape = plain(
    "ACLLoginParams",
    "structs.ACLLoginParams",
    &[&[field("AuthMethod", FieldType::Text), field("BearerToken", FieldType::Text), field("Meta", TEXT_MAP)]],
);

static AUTHORIZATION: Shape = plain(
    "ACLAuthorizationRequest",
    "structs.ACLAuthorizationRequest",
    &[&[
        field("Resource", FieldType::Named("acl.Resource")),
        field("Segment", FieldType::Text),
        field("Access", FieldType::Text),
    ]],
);

/// Body of `/v1/internal/acl/authorize`.
pub(super) static AUTHORIZATIONS: FieldType =
    FieldType::List(&FieldType::Object(&AUTHORIZATION), "[]structs.ACLAuthorizationRequest");
