//! Policy, identity and templated policy flags shared by the token and role commands (`spec/cli.md`
//! 9).

use super::identities::{nodes, services};
use super::lookup::policy_links;
use super::templates::policies;
use crate::names::NameSource;
use crate::{Context, Exit};
use clap::ValueHint;
use tribune_client::Client;
use tribune_client::acl::{Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};

/// Policies and identities.
#[derive(clap::Args)]
pub(super) struct Grants {
    /// A node identity, as NODE:DATACENTER. May be repeated.
    #[arg(long)]
    pub node_identity: Vec<String>,
    /// ID or unique ID prefix of a policy. May be repeated.
    #[arg(long, add = NameSource::PolicyIds.completer())]
    pub policy_id: Vec<String>,
    /// Name of a policy. May be repeated.
    #[arg(long, add = NameSource::PolicyNames.completer())]
    pub policy_name: Vec<String>,
    /// A service identity, as NAME or NAME:DATACENTER1,DATACENTER2. May be repeated.
    #[arg(long, add = NameSource::Services.completer())]
    pub service_identity: Vec<String>,
}

/// The resolved policies and identities of [`Grants`].
pub(super) struct Granted {
    pub policies: Vec<Link>,
    pub services: Vec<ServiceIdentity>,
    pub nodes: Vec<NodeIdentity>,
}

impl Grants {
    /// Returns whether none of the flags is set.
    pub fn is_empty(&self) -> bool {
        let flags = [&self.policy_name, &self.policy_id, &self.service_identity, &self.node_identity];
        flags.iter().all(|values| values.is_empty())
    }

    /// Resolves the policies and parses the identities.
    ///
    /// # Errors
    /// Returns an error if a policy does not exist or an identity is malformed.
    pub fn read(&self, cx: &Context, client: &Client) -> Result<Granted, Exit> {
        Ok(Granted {
            policies: policy_links(cx, client, &self.policy_name, &self.policy_id)?,
            services: services(&self.service_identity)?,
            nodes: nodes(&self.node_identity)?,
        })
    }
}

/// Templated policy flags of the `create` commands.
#[derive(clap::Args)]
pub(super) struct Templates {
    /// Name of a templated policy.
    #[arg(long, add = NameSource::Templates.completer())]
    templated_policy: String,
    /// File with templated policies and their variables, in HCL or JSON.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    templated_policy_file: String,
    /// Variable of the templated policy, as VariableName:Value. May be repeated. Used with -templated-policy.
    #[arg(long)]
    var: Vec<String>,
}

impl Templates {
    /// Returns whether no templated policy is specified.
    pub fn is_empty(&self) -> bool {
        self.templated_policy.is_empty() && self.templated_policy_file.is_empty()
    }

    /// Loads the templated policies. `object_kind` is used in error messages.
    ///
    /// # Errors
    /// Returns the errors of [`policies`].
    pub fn read(&self, object_kind: &str) -> Result<Vec<TemplatedPolicy>, Exit> {
        policies(&self.templated_policy, &self.templated_policy_file, &self.var, object_kind)
    }
}

/// Templated policy flags of the `update` commands, which append or replace.
#[derive(clap::Args)]
pub(super) struct TemplateChange {
    /// Name of a templated policy to add.
    #[arg(long, add = NameSource::Templates.completer())]
    append_templated_policy: String,
    /// File with templated policies to add, in HCL or JSON.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    append_templated_policy_file: String,
    /// Name of a templated policy that replaces the old ones.
    #[arg(long, add = NameSource::Templates.completer())]
    replace_templated_policy: String,
    /// File with templated policies that replace the old ones.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    replace_templated_policy_file: String,
    /// Variable of the templated policy, as VariableName:Value. May be repeated. Used with -templated-policy.
    #[arg(long)]
    var: Vec<String>,
}

/// The templated policies loaded from [`TemplateChange`].
pub(super) struct ChangedTemplates {
    pub policies: Vec<TemplatedPolicy>,
    replace: bool,
}

impl TemplateChange {
    /// Loads the templated policies. `object_kind` is used in error messages.
    ///
    /// # Errors
    /// Returns an error if append and replace flags are combined, or if [`policies`] fails.
    pub fn read(&self, object_kind: &str) -> Result<ChangedTemplates, Exit> {
        let appends = !(self.append_templated_policy.is_empty() && self.append_templated_policy_file.is_empty());
        let replace = !(self.replace_templated_policy.is_empty() && self.replace_templated_policy_file.is_empty());
        if appends && replace {
            return Err(Exit::error(
                "Cannot combine the use of -append-templated-policy flags with replace-templated-policy. To set or \
                 overwrite existing templated policies, use -replace-templated-policy or \
                 -replace-templated-policy-file. To append to existing templated policies, use \
                 -append-templated-policy or -append-templated-policy-file.",
            ));
        }
        let (name, file) = match replace {
            true => (&self.replace_templated_policy, &self.replace_templated_policy_file),
            false => (&self.append_templated_policy, &self.append_templated_policy_file),
        };
        Ok(ChangedTemplates { policies: policies(name, file, &self.var, object_kind)?, replace })
    }
}

impl ChangedTemplates {
    /// Appends to or replaces the existing templated policies.
    pub fn apply(self, existing: &mut Vec<TemplatedPolicy>) {
        if self.replace {
            existing.clear();
        }
        existing.extend(self.policies);
    }
}
