//! `config delete` (`spec/cli.md` 12).

use super::{from_file, name_or_singleton, path, valid_kinds_hint};
use crate::connect::connect_with_context;
use crate::flags::Api;
use crate::names::one_of;
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use tribune_client::{Method, Params};
use tribune_mesh::Kind;

/// The `config delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["config", "delete"],
    "Delete a centralized config entry",
    "Usage: {program} config delete [options]

  Deletes the config entry with this kind and name, or the one defined in a file.

      $ {program} config delete -kind service-defaults -name web
      $ {program} config delete -filename web.hcl

  Delete the entry only if it has not changed since index 123:

      $ {program} config delete -kind service-defaults -name web -cas -modify-index=123",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Check-and-set: delete only if the entry's index equals -modify-index.
    #[arg(long)]
    cas: bool,
    /// File with the entry, in HCL or JSON; - for stdin.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    filename: String,
    /// Kind of the entry.
    #[arg(long, add = one_of(Kind::NAMES))]
    kind: String,
    /// Index for -cas.
    #[arg(long)]
    modify_index: u64,
    /// Name of the entry. Optional for mesh, proxy-defaults and exported-services.
    #[arg(long)]
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Flags {
    /// Validates the flags and returns the entry's kind and name.
    fn entry(&self) -> Result<(String, String), Exit> {
        let name = name_or_singleton(&self.kind, &self.name);
        let [has_file, has_kind, has_name] = [&self.filename, &self.kind, name].map(|value| !value.is_empty());
        let conflicts = [
            (has_file && (has_kind || has_name), "filename can't be used with kind or name"),
            (!has_file && !has_kind && !has_name, "Must specify the -kind or -filename parameter"),
            (!has_file && !has_kind, "Must specify the -kind parameter"),
            (!has_file && !has_name, "Must specify the -name parameter"),
            (self.cas && self.modify_index == 0, "Must specify a -modify-index greater than 0 with -cas"),
            (self.modify_index != 0 && !self.cas, "Cannot specify -modify-index without -cas"),
        ];
        if let Some((_, message)) = conflicts.iter().find(|(applies, _)| *applies) {
            let next =
                if message.ends_with("the -kind parameter") { valid_kinds_hint(&self.kind) } else { String::new() };
            return Err(Exit::error(format!("{message}{next}")));
        }
        if !has_file {
            return Ok((self.kind.clone(), name.to_owned()));
        }
        let entry = from_file(&self.filename)?;
        Ok((entry.kind().name().to_owned(), entry.name().to_owned()))
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let (kind, name) = self.entry()?;
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let params = Params::new().with_if(self.cas, "cas", self.modify_index);
        let response = cx.block_on(client.send(Method::DELETE, path(&kind, &name), params, None));
        let response = response
            .and_then(|response| response.success())
            .map_err(|error| format!("{error}{}", valid_kinds_hint(&kind)));
        let response = response.or_exit(&format!("Error deleting config entry {kind}/{name}"))?;
        if self.cas && !response.body.trim_ascii().eq(b"true") {
            return Err(Exit::error(format!("Config entry not deleted: {kind}/{name}")));
        }
        cx.output(format!("Config entry deleted: {kind}/{name}"));
        Ok(())
    }
}
