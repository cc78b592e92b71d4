//! `intention create` (`spec/cli.md` 16).

use super::{EXACT, INTENTIONS, exact_params, exists, path_for_id, peer_hint, summarize};
use crate::connect::connect;
use crate::flags::{Api, Pair, map, pair};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::{Body, Client, Method, Params, os_text};
use tribune_mesh::entries::intentions::CONSUL;
use tribune_mesh::intention::{Intention, plain_name};

/// The `intention create` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "create"],
    "Create intentions for service connections",
    "Usage: {program} intention create [options] SRC DST
       {program} intention create [options] -file FILE...

  Allows the service SRC to call the service DST, or denies it with -deny.

      $ {program} intention create web db
      $ {program} intention create -deny '*' db

  Create intentions from JSON files, one per file:

      $ {program} intention create -file one.json two.json

  It is an error if the intention already exists, unless -replace is given.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Allow connections. This is the default.
    #[arg(long)]
    allow: bool,
    /// Deny connections.
    #[arg(long)]
    deny: bool,
    /// Treat the arguments as JSON files that contain intentions.
    #[arg(long)]
    file: bool,
    /// Metadata of the intention, as key=value. May be repeated.
    #[arg(long, value_parser = pair, value_name = "KEY=VALUE")]
    meta: Vec<Pair>,
    /// Overwrite an existing intention with the same source and destination.
    #[arg(long)]
    replace: bool,
    #[arg(add = NameSource::Services.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Flags {
    fn intentions(&self) -> Result<Vec<Intention>, String> {
        if self.file {
            return self.args.iter().map(|path| from_file(path)).collect();
        }
        let [source, destination] = self.args.as_slice() else {
            return Err("Must specify two arguments: source and destination".into());
        };
        Ok(vec![Intention {
            source_name: plain_name(source)
                .map_err(|why| format!("Invalid intention source: {why}{}", peer_hint(source)))?
                .to_owned(),
            destination_name: plain_name(destination)
                .map_err(|why| format!("Invalid intention destination: {why}"))?
                .to_owned(),
            source_type: CONSUL.into(),
            action: if self.deny { "deny" } else { "allow" }.into(),
            meta: map(&self.meta),
            ..Intention::default()
        }])
    }
}

fn from_file(path: &str) -> Result<Intention, String> {
    let text = std::fs::read(path).map_err(|error| format!("open {path}: {}", os_text(&error)))?;
    let intention: Intention = serde_json::from_slice(&text).map_err(|error| error.to_string())?;
    if !intention.permissions.is_empty() {
        return Err(format!(
            "cannot create L7 intention from file {path:?} using this CLI; use 'consul config write' instead"
        ));
    }
    Ok(intention)
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.allow && self.deny {
            return Err(Exit::error("Only one of -allow or -deny may be specified."));
        }
        let intentions = self.intentions().or_exit("Error")?;
        let client = connect(cx, &self.api)?;
        for intention in intentions {
            if self.replace && replace(cx, &client, &intention)? {
                continue;
            }
            let summary = summarize(&intention);
            let body = Some(Body::json(&intention));
            let response = cx.block_on(client.send(Method::POST, INTENTIONS, Params::new(), body));
            if let Err(error) = response.and_then(|response| response.success()) {
                let names = exact_params(&intention.source_name, &intention.destination_name);
                let already_exists = !self.replace && exists(cx, &client, names).unwrap_or(false);
                let hint = if already_exists {
                    "\nAn intention already exists for these services. Use -replace to overwrite it."
                } else {
                    ""
                };
                return Err(Exit::error(format!("Error creating intention {summary:?}: {error}{hint}")));
            }
            cx.output(format!("Created: {summary}"));
        }
        Ok(())
    }
}

/// Overwrites the intention with the same source and destination. Returns false if none exists.
fn replace(cx: &Context, client: &Client, intention: &Intention) -> Result<bool, Exit> {
    let (source, destination) = (&intention.source_name, &intention.destination_name);
    let names = || exact_params(source, destination);
    let between = format!("with source {source:?} and destination {destination:?}");
    let existing = match cx.block_on(client.get::<Intention>(EXACT, names())) {
        Err(error) if error.status() == Some(404) => return Ok(false),
        found => found.or_exit(&format!("Error looking up intention for replacement {between}"))?,
    };
    let written = match existing.id.as_str() {
        // An intention without an ID is defined in a config entry.
        "" => cx.block_on(client.put(EXACT, names(), Some(Body::json(intention)))),
        id => cx.block_on(client.put(path_for_id(id), Params::new(), Some(Body::json(intention)))),
    };
    written.or_exit(&format!("Error replacing intention {between}"))?;
    Ok(true)
}
