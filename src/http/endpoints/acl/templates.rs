//! Templated policies (`spec/acl-and-tls.md` 8.2). They are built in, so the agent responds without
//! a server.

use super::bodies::VARIABLES;
use super::{name_argument, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::response::ApiResponse;
use serde::Serialize;
use std::collections::BTreeMap;
use tribune_acl::templates::{TEMPLATES, Template};
use tribune_acl::{Access, Resource};
use tribune_codec::go_quote;
use tribune_types::acl::{AclPolicy, TemplateVariables};
use tribune_types::{Error, Result};

/// The API representation of a template.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplateView {
    template_name: &'static str,
    schema: &'static str,
    template: &'static str,
    description: &'static str,
}

impl TemplateView {
    fn new(template: &'static Template) -> TemplateView {
        TemplateView {
            template_name: template.name,
            schema: template.schema(),
            template: template.rules,
            description: template.description,
        }
    }
}

/// Requires ACLs to be enabled and the caller to have `acl:read`.
async fn require_acl_read(call: &Call<'_>) -> Result<()> {
    require_acls_enabled(call)?;
    call.require(Resource::Acl, Access::Read, "").await
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acl_read(call).await?;
    let all: BTreeMap<_, _> = TEMPLATES.iter().map(|template| (template.name, TemplateView::new(template))).collect();
    call.json(&all)
}

pub(super) async fn read(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acl_read(call).await?;
    call.argument("Missing templated policy Name")?;
    let name = name_argument(call);
    let unknown = || Error::bad_request(format!("Invalid templated policy Name: {name}"));
    call.json(&TemplateView::new(Template::named(&name).ok_or_else(unknown)?))
}

pub(super) async fn preview(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acl_read(call).await?;
    call.argument("Missing templated policy Name")?;
    let name = name_argument(call).into_owned();
    let template = Template::named(&name)
        .ok_or_else(|| Error::bad_request(format!("templated policy {} does not exist", go_quote(&name))))?;
    let body = call.bytes(crate::middleware::upload::BODY_LIMIT).await?;
    let variables: Option<TemplateVariables> = if body.is_empty() {
        None
    } else {
        let read = super::parse(&body, &FieldType::Object(&VARIABLES));
        Some(read.map_err(|reason| Error::bad_request(format!("Failed to decode request body: {reason}")))?)
    };
    let variable = variables.as_ref().map(|variables| variables.name.as_str());
    template.check(variable).map_err(|reason| {
        Error::bad_request(format!("validation error for templated policy: {}: {reason}", go_quote(&name)))
    })?;
    let rendered = template.policy(variable.unwrap_or_default());
    let mut policy = AclPolicy {
        id: rendered.id,
        name: rendered.name,
        description: rendered.description,
        rules: rendered.rules,
        ..AclPolicy::default()
    };
    policy.set_hash();
    call.json(&policy)
}
