//! `watch`: prints a data view once, or runs a handler on every change (`spec/cli.md` 19.2).

use crate::connect::connect;
use crate::flags::{Api, Server, non_empty};
use crate::names::{NameSource, one_of};
use crate::output::json;
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::{Map, Value, json};
use std::ops::ControlFlow;
use std::time::Duration;
use tribune_client::watch::{Handler, Output, Plan};
use tribune_client::{Client, Params};

/// The `watch` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["watch"],
    "Watch for changes in the cluster",
    "Usage: {program} watch [options] [child...]

  Watches a data view with blocking queries. With a child command, runs it on
  every change with the data as JSON on stdin and CONSUL_INDEX in the
  environment. Without one, prints the data once.

      $ {program} watch -type=key -key=app/config ./reload.sh
      $ {program} watch -type=service -service=web -passingonly=true",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Filter expression. Used with the types services, nodes, service and checks.
    #[arg(long, value_name = "EXPRESSION", value_parser = non_empty)]
    filter: Option<String>,
    /// Key to watch. Required with -type=key.
    #[arg(long, add = NameSource::Keys.completer(), value_parser = non_empty)]
    key: Option<String>,
    /// Name of the events to watch. Used with -type=event.
    #[arg(long, add = NameSource::Events.completer(), value_parser = non_empty)]
    name: Option<String>,
    /// Whether to include only passing instances: true or false. Used with -type=service.
    #[arg(long, value_name = "BOOL", add = one_of(&["false", "true"]))]
    passingonly: String,
    /// Prefix of the keys to watch. Required with -type=keyprefix.
    #[arg(long, add = NameSource::Keys.completer(), value_parser = non_empty)]
    prefix: Option<String>,
    /// Service to watch. Required with -type=service, optional with -type=checks.
    #[arg(long, add = NameSource::Services.completer(), value_parser = non_empty)]
    service: Option<String>,
    /// Run the child through a shell unless -shell=false is given.
    #[arg(long, default_value = "true")]
    shell: bool,
    /// State of the checks to watch. Used with -type=checks.
    #[arg(long, add = one_of(&["any", "critical", "passing", "warning"]), value_parser = non_empty)]
    state: Option<String>,
    /// Tag that instances must have. Used with -type=service. May be repeated.
    #[arg(long)]
    tag: Vec<String>,
    /// Watch type: key, keyprefix, services, nodes, service, checks or event.
    #[arg(long = "type", add = one_of(&["checks", "event", "key", "keyprefix", "node", "nodes", "service", "services"]), value_parser = non_empty)]
    kind: Option<String>,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.kind.is_none() {
            return Err(Exit::usage("Watch type must be specified"));
        }
        let plan = Plan::parse(&parameters(self)?).map_err(Exit::error)?;
        if plan.kind.starts_with("connect_") || plan.kind.starts_with("agent_") {
            return Err(Exit::error(format!("Type {} is not supported in the CLI tool", plan.kind)));
        }
        let client = connect(cx, &self.api)?;
        cx.block_on(client.get::<Value>("/v1/status/leader", Params::new())).or_exit("Error querying Consul agent")?;
        cx.block_on(async {
            tokio::select! {
                end = follow(cx, self, &plan, &client) => end,
                () = crate::interrupted() => Ok(()),
            }
        })
    }
}

/// Converts the flags to the parameters of a watch definition.
fn parameters(flags: &Flags) -> Result<Map<String, Value>, Exit> {
    let mut params = Map::new();
    for (name, value) in [
        ("type", &flags.kind),
        ("datacenter", &flags.api.server.datacenter),
        ("token", &flags.api.agent.token),
        ("key", &flags.key),
        ("prefix", &flags.prefix),
        ("service", &flags.service),
        ("state", &flags.state),
        ("name", &flags.name),
        ("filter", &flags.filter),
    ] {
        // An empty token or datacenter means the agent's default.
        if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
            params.insert(name.into(), json!(value));
        }
    }
    if !flags.tag.is_empty() {
        params.insert("tag".into(), json!(&flags.tag));
    }
    if flags.api.server.stale {
        params.insert("stale".into(), json!(true));
    }
    let passing = flags.passingonly.as_str();
    if !passing.is_empty() {
        let parsed = crate::flags::parse_bool(passing).or_exit("Failed to parse passingonly flag")?;
        params.insert("passingonly".into(), json!(parsed));
    }
    Ok(params)
}

async fn follow(cx: &Context, flags: &Flags, plan: &Plan, client: &Client) -> Result<(), Exit> {
    let child = match &*flags.args {
        [] => None,
        args if flags.shell => Some(Handler::Shell(args.join(" "))),
        args => Some(Handler::Args(args.to_vec())),
    };
    let on_change = async |index: u64, data: &Value| match &child {
        None => {
            cx.output(json(data, "    "));
            ControlFlow::Break(Ok(()))
        }
        // Do not run the handler for the initial empty event list.
        Some(_) if plan.is_event() && data.as_array().is_some_and(Vec::is_empty) => ControlFlow::Continue(()),
        Some(child) => match child.run(index, data, Output::Inherit).await {
            Ok(_) => ControlFlow::Continue(()),
            Err(error) => ControlFlow::Break(Err(Exit::error(format!("Error executing handler: {error}")))),
        },
    };
    let on_failure = async |line: &str, backoff: Duration| {
        let time = chrono::Local::now().format("%Y-%m-%dT%H:%M:%S%.3f%z");
        cx.error(format!("{time} [ERROR] {line}"));
        tokio::time::sleep(backoff).await;
    };
    plan.run(|| Ok(client.clone()), on_change, on_failure).await
}
