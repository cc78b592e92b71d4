//! Fuzz targets for the ACL request bodies. See `crate::fuzzing`.

use super::bodies::*;
use super::tokens::Bootstrap;
use crate::decode::shape::{FieldType, Shape};
use crate::fuzzing::{Body, assert_round_trip};
use serde::de::DeserializeOwned;
use tribune_acl::templates::Template;
use tribune_messages::acl::{AclAuthorizationRequest, AclLoginParams, AclTokenSetRequest};
use tribune_types::acl::*;

fn object<T: DeserializeOwned + Default>(body: &[u8], shape: &'static Shape) -> Option<T> {
    super::parse(body, &FieldType::Object(shape)).ok()
}

/// The name and decoder of each body.
pub(crate) const BODIES: &[Body] = &[
    ("acl_bootstrap", |body| drop(object::<Bootstrap>(body, &BOOTSTRAP))),
    ("acl_login", |body| assert_round_trip(object::<AclLoginParams>(body, &LOGIN))),
    ("acl_token", |body| {
        let token = object::<AclToken>(body, &TOKEN);
        assert_round_trip(token.map(|acl_token| AclTokenSetRequest { acl_token, ..AclTokenSetRequest::default() }));
    }),
    ("acl_policy", |body| {
        let mut policy = object::<AclPolicy>(body, &POLICY);
        policy.iter_mut().for_each(AclPolicy::set_hash);
        assert_round_trip(policy);
    }),
    ("acl_role", |body| {
        let mut role = object::<AclRole>(body, &ROLE);
        role.iter_mut().for_each(AclRole::set_hash);
        assert_round_trip(role);
    }),
    ("acl_auth_method", |body| assert_round_trip(object::<AuthMethod>(body, &AUTH_METHOD))),
    ("acl_binding_rule", |body| assert_round_trip(object::<BindingRule>(body, &BINDING_RULE))),
    ("acl_template", |body| {
        let Some(variables) = object::<TemplateVariables>(body, &VARIABLES) else { return };
        for name in ["builtin/service", "builtin/dns"] {
            let _ = Template::named(name).map(|template| template.check(Some(&variables.name)));
        }
    }),
    ("acl_authorize", |body| {
        let requested = super::parse::<Vec<AclAuthorizationRequest>>(body, &AUTHORIZATIONS);
        assert_round_trip(requested.ok());
    }),
];
