//! `acl auth-method update`.

use super::super::{Output, error_with_help, show};
use super::{Config, pretty};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use std::collections::BTreeMap;
use tribune_client::acl::AuthMethod;
use tribune_types::GoDuration;

/// The `acl auth-method update` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "auth-method", "update"],
    "Update an ACL auth method",
    "Usage: {program} acl auth-method update -name NAME [options]

  Updates an auth method. Omitted fields keep their current values unless
  -no-merge is set.

      $ {program} acl auth-method update -name \"my-k8s\" \\
                  -description \"new description\" \\
                  -kubernetes-host \"https://new-apiserver.example.com:8443\"",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    config: Config,
    /// Description of the auth method.
    #[arg(long)]
    description: String,
    /// Human-readable name of the auth method.
    #[arg(long)]
    display_name: String,
    /// Lifetime of the tokens issued by this auth method.
    #[arg(long)]
    max_token_ttl: GoDuration,
    /// Name of the auth method. This flag is required.
    #[arg(long, add = NameSource::AuthMethods.completer())]
    name: String,
    /// Replace all fields instead of merging; omitted fields are cleared.
    #[arg(long)]
    no_merge: bool,
    /// Locality of the issued tokens: 'local' to this datacenter, or 'global'. The default is local.
    #[arg(long)]
    token_locality: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = self.name.as_str();
        if name.is_empty() {
            return Err(Exit::error("Cannot update an auth method without specifying the -name parameter"));
        }
        let client = connect(cx, &self.api)?;
        let found = cx.block_on(client.acl_auth_method(name)).or_exit("Error when retrieving current auth method")?;
        let old = found.ok_or_else(|| Exit::error(format!("Auth method not found with name {name:?}")))?;
        if self.config.has_conflict() {
            return Err(error_with_help("Cannot use command line arguments with '-config' flag"));
        }
        let method = if self.no_merge { replaced(self, old)? } else { merged(self, old)? };
        let updated = cx
            .block_on(client.acl_auth_method_update(&method))
            .or_exit(&format!("Error updating auth method {name:?}"))?;
        show(cx, &self.output, &updated, pretty::method)
    }
}

/// Builds the auth method from the flags alone. The type cannot change.
fn replaced(flags: &Flags, old: AuthMethod) -> Result<AuthMethod, Exit> {
    let mut config = BTreeMap::new();
    if !flags.config.config.is_empty() {
        config = flags.config.read("Error parsing JSON for auth method config")?;
    } else if old.kind == "kubernetes" {
        flags.config.require_kubernetes()?;
        flags.config.set_kubernetes(&mut config)?;
    }
    Ok(AuthMethod {
        name: old.name,
        kind: old.kind,
        display_name: flags.display_name.clone(),
        description: flags.description.clone(),
        max_token_ttl: flags.max_token_ttl,
        token_locality: flags.token_locality.clone(),
        config: Some(config).filter(|config| !config.is_empty()),
        ..AuthMethod::default()
    })
}

/// Merges the flags into the existing auth method.
fn merged(flags: &Flags, mut method: AuthMethod) -> Result<AuthMethod, Exit> {
    for (flag_value, field) in [
        (&flags.display_name, &mut method.display_name),
        (&flags.description, &mut method.description),
        (&flags.token_locality, &mut method.token_locality),
    ] {
        if !flag_value.is_empty() {
            field.clone_from(flag_value);
        }
    }
    if flags.max_token_ttl.0 > 0 {
        method.max_token_ttl = flags.max_token_ttl;
    }
    if !flags.config.config.is_empty() {
        method.config = Some(flags.config.read("Error parsing JSON for auth method config")?);
    } else if method.kind == "kubernetes" {
        let mut config = method.config.unwrap_or_default();
        flags.config.set_kubernetes(&mut config)?;
        method.config = Some(config);
    }
    Ok(method)
}
