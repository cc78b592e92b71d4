//! `validate`: checks whether an agent would start with the given configuration (`spec/cli.md` 28).

use super::agent::config_format;
use crate::names::one_of;
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use std::path::PathBuf;
use tribune_agent::daemon::preflight::{ConfigProblem, errors, warnings};
use tribune_config::{self as config, Load};

/// Checks configuration files.
pub static COMMAND: Command = Command::new::<Flags>(
    &["validate"],
    "Validate configuration files and directories",
    "Usage: {program} validate [options] FILE_OR_DIRECTORY...

  Loads configuration files and directories as an agent would, and reports
  anything that would prevent startup, with the offending line where known.
  This includes missing files and disallowed script checks. Pass the complete
  set of files: a fragment that lacks a required value is rejected.

  The exit code is 0 for a valid configuration and 1 otherwise.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Format of all files, regardless of extension: 'hcl' or 'json'.
    #[arg(long, add = one_of(&["hcl", "json"]))]
    config_format: String,
    /// Print nothing when the configuration is valid.
    #[arg(long)]
    quiet: bool,
    #[arg(value_hint = ValueHint::AnyPath)]
    args: Vec<String>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let config_format = config_format(&self.config_format)
            .map_err(|_| Exit::error("-config-format must be either 'hcl' or 'json".to_string()))?;
        if self.args.is_empty() {
            return Err(Exit::error("Must specify at least one config file or directory".to_string()));
        }
        let files = self.args.iter().map(PathBuf::from).collect();
        let load = Load { config_format, files, ..Load::default() };
        let loaded = config::load(&load).or_exit("Config validation failed")?;
        let format_problem = |problem: ConfigProblem| match config::locate_value(&load, problem.key, &problem.value) {
            Some(location) => format!("{location}: {}", problem.message),
            None => problem.message,
        };
        let sockets = tribune_agent::net::listener::check(&loaded.config)
            .err()
            .map(|error| ConfigProblem::new(error, "unix_sockets", ""));
        let errors: Vec<String> = errors(&loaded.config).into_iter().chain(sockets).map(format_problem).collect();
        if !errors.is_empty() {
            return Err(Exit::error(format!("Config validation failed: {}", errors.join("\n"))));
        }
        if !self.quiet {
            for warning in &loaded.warnings {
                cx.error(warning);
            }
            warnings(&loaded.config).into_iter().map(format_problem).for_each(|warning| cx.error(warning));
            cx.output("Configuration is valid!");
        }
        Ok(())
    }
}
