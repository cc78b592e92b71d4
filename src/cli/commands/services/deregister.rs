//! `services deregister` (`spec/cli.md` 24).

use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use tribune_client::{Params, Path};

/// The `services deregister` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["services", "deregister"],
    "Deregister services from the local agent",
    "Usage: {program} services deregister [options] [FILE...]

  Deregisters a service by ID, or the services defined in agent configuration
  files.

      $ {program} services deregister -id=web
      $ {program} services deregister web.hcl db.json",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// ID of the service to remove.
    #[arg(long, add = NameSource::ServiceIds.completer())]
    id: String,
    #[arg(value_hint = ValueHint::AnyPath)]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let id = self.id.as_str();
        if self.args.is_empty() && id.is_empty() {
            return Err(Exit::error("Service deregistration requires at least one argument or -id."));
        }
        if !self.args.is_empty() && !id.is_empty() {
            return Err(Exit::error("Service deregistration requires arguments or -id, not both."));
        }
        let targets: Vec<(String, String)> = if id.is_empty() {
            let services = super::from_files(&self.args, "-id")?.into_iter().map(|definition| definition.service);
            services.map(|s| if s.id.is_empty() { (s.service.clone(), s.service) } else { (s.id, s.service) }).collect()
        } else {
            vec![(id.to_string(), String::new())]
        };
        let client = connect(cx, &self.api)?;
        for (id, name) in targets {
            let path = Path::from("/v1/agent/service/deregister").part(&id);
            cx.block_on(client.put(path, Params::new(), None))
                .or_exit(&format!("Error deregistering service {name:?}"))?;
            cx.output(format!("Deregistered service: {id}"));
        }
        Ok(())
    }
}
