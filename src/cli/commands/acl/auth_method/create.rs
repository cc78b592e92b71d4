//! `acl auth-method create`.

use super::super::{Output, error_with_help, required, show};
use super::{Config, pretty};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::one_of;
use crate::{Command, Context, Exit, OrExit, Run};
use std::collections::BTreeMap;
use tribune_client::acl::AuthMethod;
use tribune_types::GoDuration;

/// The `acl auth-method create` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "auth-method", "create"],
    "Create an ACL auth method",
    "Usage: {program} acl auth-method create -type TYPE -name NAME [options]

  Creates an auth method and prints it.

      $ {program} acl auth-method create -type \"kubernetes\" -name \"my-k8s\" \\
                  -kubernetes-host \"https://apiserver.example.com:8443\" \\
                  -kubernetes-ca-cert @/path/to/ca.crt \\
                  -kubernetes-service-account-jwt \"JWT_CONTENTS\"

      $ {program} acl auth-method create -type \"jwt\" -name \"ci\" -config @ci.json",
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
    #[arg(long)]
    name: String,
    /// Locality of the issued tokens: 'local' to this datacenter, or 'global'. The default is local.
    #[arg(long)]
    token_locality: String,
    /// Type of the auth method: jwt, kubernetes or aws-iam. This flag is required.
    #[arg(long = "type", add = one_of(&["aws-iam", "jwt", "kubernetes"]))]
    kind: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let kind = required(&self.kind, "type")?;
        let name = required(&self.name, "name")?;
        if self.config.has_conflict() {
            return Err(error_with_help("Cannot use command line arguments with '-config' flags"));
        }
        let client = connect(cx, &self.api)?;
        let config = if !self.config.config.is_empty() {
            self.config.read("Error parsing JSON configuration file")?
        } else if kind == "kubernetes" {
            self.config.require_kubernetes()?;
            let mut config = BTreeMap::new();
            self.config.set_kubernetes(&mut config)?;
            config
        } else {
            BTreeMap::new()
        };
        let method = AuthMethod {
            name: name.to_owned(),
            kind: kind.to_owned(),
            display_name: self.display_name.clone(),
            description: self.description.clone(),
            max_token_ttl: self.max_token_ttl,
            token_locality: self.token_locality.clone(),
            config: Some(config).filter(|config| !config.is_empty()),
            ..AuthMethod::default()
        };
        let created =
            cx.block_on(client.acl_auth_method_create(&method)).or_exit("Failed to create new auth method")?;
        show(cx, &self.output, &created, pretty::method)
    }
}
