//! `login`: exchanges an auth method credential for an ACL token (`spec/cli.md` 20).

use crate::connect::settings;
use crate::flags::{Api, Pair, map, pair};
use crate::names::{NameSource, one_of};
use crate::{Command, Context, Exit, OrExit, Run, atomic_file};
use clap::ValueHint;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use tribune_client::aws::{Chain, Credentials, Login, Sts};
use tribune_client::{Client, os_text};

/// The `login` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["login"],
    "Log in with an auth method",
    "Usage: {program} login [options]

  Exchanges a credential from another system for a token and writes the token
  to a file. {program} logout destroys it when it is no longer needed.

      $ {program} login -method=minikube \\
                  -bearer-token-file=/var/run/secrets/kubernetes.io/serviceaccount/token \\
                  -token-sink-file=consul.token

  With an aws-iam method, the bearer token is built from AWS credentials. They
  come from flags, the environment, a web identity, the shared AWS files, or
  the container and EC2 instance metadata services:

      $ {program} login -method=aws -aws-auto-bearer-token -token-sink-file=consul.token",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// AWS access key ID. Used with -aws-auto-bearer-token.
    #[arg(long)]
    aws_access_key_id: String,
    /// Build the bearer token from AWS credentials.
    #[arg(long)]
    aws_auto_bearer_token: bool,
    /// Include a signed request that lets the server look up the IAM role or user.
    #[arg(long)]
    aws_include_entity: bool,
    /// AWS region. Used with -aws-auto-bearer-token. The default is that of the profile.
    #[arg(long, env = "AWS_REGION")]
    aws_region: String,
    /// AWS secret access key. Used with -aws-auto-bearer-token.
    #[arg(long)]
    aws_secret_access_key: String,
    /// Value of the server ID header that the auth method requires.
    #[arg(long)]
    aws_server_id_header_value: String,
    /// AWS session token. Used with -aws-auto-bearer-token.
    #[arg(long)]
    aws_session_token: String,
    /// URL of STS. Used with -aws-auto-bearer-token.
    #[arg(long, value_name = "URL")]
    aws_sts_endpoint: String,
    /// File that contains the bearer token.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    bearer_token_file: String,
    /// Metadata for the token's description, as key=value. May be repeated.
    #[arg(long, value_parser = pair)]
    meta: Vec<Pair>,
    /// Name of the auth method. This flag is required.
    #[arg(long, add = NameSource::AuthMethods.completer())]
    method: String,
    /// File to write the token's secret to. This flag is required.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    token_sink_file: String,
    /// Type of the auth method. Optional.
    #[arg(long = "type", add = one_of(&["aws-iam", "jwt", "kubernetes"]))]
    kind: String,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if !self.args.is_empty() {
            return Err(Exit::error("Should have no non-flag arguments."));
        }
        for (flag, value) in [("method", &self.method), ("token-sink-file", &self.token_sink_file)] {
            if value.is_empty() {
                return Err(Exit::error(format!("Missing required '-{flag}' flag")));
            }
        }
        let bearer = if self.aws_auto_bearer_token { aws(cx, self)? } else { from_file(self)? };
        // Do not send an existing token with a login request.
        let error_prefix = "Error connecting to Consul agent";
        let settings =
            tribune_client::Settings { token: String::new(), ..settings(cx, &self.api).or_exit(error_prefix)? };
        let client = Client::new(settings).or_exit(error_prefix)?;
        let token = cx
            .block_on(client.acl_login(self.method.as_str(), &bearer, &map(&self.meta)))
            .or_exit("Error logging in")?;
        write_sink(Path::new(self.token_sink_file.as_str()), &token.secret_id)
            .map_err(|error| Exit::error(format!("Error writing token to file sink: {}", os_text(&error))))
    }
}

/// Reads the bearer token from `-bearer-token-file`.
fn from_file(flags: &Flags) -> Result<String, Exit> {
    if flags.aws_include_entity
        || [
            &flags.aws_sts_endpoint,
            &flags.aws_region,
            &flags.aws_server_id_header_value,
            &flags.aws_access_key_id,
            &flags.aws_secret_access_key,
            &flags.aws_session_token,
        ]
        .iter()
        .any(|given| !given.is_empty())
    {
        return Err(Exit::error("Missing '-aws-auto-bearer-token' flag"));
    }
    let file = flags.bearer_token_file.as_str();
    if file.is_empty() {
        return Err(Exit::error("Missing required '-bearer-token-file' flag"));
    }
    let text =
        std::fs::read_to_string(file).map_err(|error| Exit::error(format!("open {file}: {}", os_text(&error))))?;
    match text.trim() {
        "" => Err(Exit::error(format!("No bearer token found in {file}"))),
        token => Ok(token.to_owned()),
    }
}

/// Builds the bearer token from AWS credentials.
fn aws(cx: &Context, flags: &Flags) -> Result<String, Exit> {
    if !flags.bearer_token_file.is_empty() {
        return Err(Exit::error("Cannot use '-bearer-token-file' flag with '-aws-auto-bearer-token'"));
    }
    let env = |name: &str| std::env::var(name).ok();
    let chain = Chain::new(&env);
    let region = Some(flags.aws_region.clone()).filter(|region| !region.is_empty()).or_else(|| chain.region());
    let sts = Sts::new(flags.aws_sts_endpoint.as_str(), &region.unwrap_or_default()).map_err(Exit::error)?;
    let credentials = match (
        flags.aws_access_key_id.as_str(),
        flags.aws_secret_access_key.as_str(),
        flags.aws_session_token.as_str(),
    ) {
        ("", "", "") => cx.block_on(chain.credentials(&sts)).map_err(Exit::error)?,
        ("", "", _) => {
            return Err(Exit::error("Missing '-aws-access-key-id' and '-aws-secret-access-key' flags"));
        }
        ("", ..) => return Err(Exit::error("Missing '-aws-access-key-id' flag")),
        (_, "", _) => return Err(Exit::error("Missing '-aws-secret-access-key' flag")),
        (id, secret, token) => Credentials {
            access_key_id: id.to_owned(),
            secret_access_key: secret.to_owned(),
            session_token: token.to_owned(),
        },
    };
    let include_entity = flags.aws_include_entity;
    let login = Login { credentials, sts, server_id: flags.aws_server_id_header_value.clone(), include_entity };
    cx.block_on(login.bearer()).or_exit("Error creating the AWS bearer token")
}

/// Writes the secret to `file`, creating its directory if needed.
fn write_sink(file: &Path, secret: &str) -> std::io::Result<()> {
    if let Some(dir) = file.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        std::fs::DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
    }
    atomic_file::write(file, secret.as_bytes(), false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn token_sink_is_readable_only_by_its_owner() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = dir.path().join("a/b/token");
        for secret in ["first", "second"] {
            write_sink(&file, secret).expect("writes");
            assert_eq!(std::fs::read_to_string(&file).expect("reads"), secret);
        }
        assert_eq!(std::fs::metadata(&file).expect("exists").permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(file.parent().expect("a parent")).expect("reads").count(), 1);
    }
}
