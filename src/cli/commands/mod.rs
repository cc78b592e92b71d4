//! The command table. Each command is a file that defines a `COMMAND` and is listed in [`ALL`].

pub mod acl;
pub mod agent;
pub mod catalog;
pub mod config;
pub mod connect;
pub mod debug;
pub mod event;
pub mod exec;
pub mod force_leave;
pub mod generate;
pub mod health;
pub mod info;
pub mod intention;
pub mod join;
pub mod keygen;
pub mod keyring;
pub mod kv;
pub mod leave;
pub mod lock;
pub mod login;
pub mod logout;
pub mod maint;
pub mod members;
pub mod monitor;
pub mod operator;
pub mod peering;
pub mod reload;
pub mod rtt;
pub mod services;
pub mod snapshot;
pub mod tls;
pub mod troubleshoot;
pub mod validate;
pub mod version;
pub mod watch;

use crate::{Command, go_flags};
use tribune_client::{Client, Params};

/// Every command, including groups, in any order. Dispatch, help, completion and man pages are
/// generated from this table.
pub static ALL: &[&Command] = &[
    &acl::COMMAND,
    &acl::auth_method::COMMAND,
    &acl::auth_method::create::COMMAND,
    &acl::auth_method::delete::COMMAND,
    &acl::auth_method::list::COMMAND,
    &acl::auth_method::read::COMMAND,
    &acl::auth_method::update::COMMAND,
    &acl::binding_rule::COMMAND,
    &acl::binding_rule::create::COMMAND,
    &acl::binding_rule::delete::COMMAND,
    &acl::binding_rule::list::COMMAND,
    &acl::binding_rule::read::COMMAND,
    &acl::binding_rule::update::COMMAND,
    &acl::bootstrap::COMMAND,
    &acl::policy::COMMAND,
    &acl::policy::create::COMMAND,
    &acl::policy::delete::COMMAND,
    &acl::policy::list::COMMAND,
    &acl::policy::read::COMMAND,
    &acl::policy::update::COMMAND,
    &acl::role::COMMAND,
    &acl::role::create::COMMAND,
    &acl::role::delete::COMMAND,
    &acl::role::list::COMMAND,
    &acl::role::read::COMMAND,
    &acl::role::update::COMMAND,
    &acl::set_agent_token::COMMAND,
    &acl::templated_policy::COMMAND,
    &acl::templated_policy::list::COMMAND,
    &acl::templated_policy::preview::COMMAND,
    &acl::templated_policy::read::COMMAND,
    &acl::token::COMMAND,
    &acl::token::clone::COMMAND,
    &acl::token::create::COMMAND,
    &acl::token::delete::COMMAND,
    &acl::token::list::COMMAND,
    &acl::token::read::COMMAND,
    &acl::token::update::COMMAND,
    &agent::COMMAND,
    &catalog::COMMAND,
    &catalog::datacenters::COMMAND,
    &catalog::nodes::COMMAND,
    &catalog::services::COMMAND,
    &config::COMMAND,
    &config::delete::COMMAND,
    &config::list::COMMAND,
    &config::read::COMMAND,
    &config::write::COMMAND,
    &connect::COMMAND,
    &connect::ca::COMMAND,
    &connect::ca::get_config::COMMAND,
    &connect::ca::roots::COMMAND,
    &connect::ca::rotate::COMMAND,
    &connect::ca::set_config::COMMAND,
    &connect::envoy::COMMAND,
    &connect::expose::COMMAND,
    &connect::proxy::COMMAND,
    &connect::redirect::COMMAND,
    &debug::COMMAND,
    &event::COMMAND,
    &exec::COMMAND,
    &force_leave::COMMAND,
    &health::COMMAND,
    &info::COMMAND,
    &intention::COMMAND,
    &intention::check::COMMAND,
    &intention::create::COMMAND,
    &intention::delete::COMMAND,
    &intention::get::COMMAND,
    &intention::list::COMMAND,
    &intention::matching::COMMAND,
    &join::COMMAND,
    &keygen::COMMAND,
    &keyring::COMMAND,
    &kv::COMMAND,
    &kv::delete::COMMAND,
    &kv::export::COMMAND,
    &kv::get::COMMAND,
    &kv::import::COMMAND,
    &kv::put::COMMAND,
    &leave::COMMAND,
    &lock::COMMAND,
    &login::COMMAND,
    &logout::COMMAND,
    &maint::COMMAND,
    &members::COMMAND,
    &monitor::COMMAND,
    &operator::COMMAND,
    &operator::autopilot::COMMAND,
    &operator::autopilot::get_config::COMMAND,
    &operator::autopilot::set_config::COMMAND,
    &operator::autopilot::state::COMMAND,
    &operator::raft::COMMAND,
    &operator::raft::list_peers::COMMAND,
    &operator::raft::recover::COMMAND,
    &operator::raft::remove_peer::COMMAND,
    &operator::raft::transfer_leader::COMMAND,
    &operator::raft::verify::COMMAND,
    &operator::resume_replication::COMMAND,
    &operator::usage::COMMAND,
    &operator::usage::instances::COMMAND,
    &peering::COMMAND,
    &peering::delete::COMMAND,
    &peering::establish::COMMAND,
    &peering::exported::COMMAND,
    &peering::generate_token::COMMAND,
    &peering::list::COMMAND,
    &peering::read::COMMAND,
    &reload::COMMAND,
    &rtt::COMMAND,
    &services::COMMAND,
    &services::deregister::COMMAND,
    &services::export::COMMAND,
    &services::exported::COMMAND,
    &services::register::COMMAND,
    &snapshot::COMMAND,
    &snapshot::decode::COMMAND,
    &snapshot::inspect::COMMAND,
    &snapshot::restore::COMMAND,
    &snapshot::save::COMMAND,
    &tls::COMMAND,
    &tls::ca::COMMAND,
    &tls::ca::CREATE,
    &tls::cert::COMMAND,
    &tls::cert::CREATE,
    &troubleshoot::COMMAND,
    &troubleshoot::ports::COMMAND,
    &troubleshoot::proxy::COMMAND,
    &troubleshoot::upstreams::COMMAND,
    &validate::COMMAND,
    &version::COMMAND,
    &watch::COMMAND,
];

/// Commands that are hidden from help and completion.
pub static HIDDEN: &[&Command] = &[&generate::COMMAND];

/// Consul commands that Tribune does not implement, with the alternative to use.
pub const ABSENT: &[(&str, &str)] =
    &[("resource", "In the community edition it only exports services: use 'services export'.")];

/// Builds the clap command at `path` with its direct subcommands. An empty path gives the root
/// command.
pub fn tree(program: &str, path: &[&str]) -> clap::Command {
    let command_entry = ALL.iter().find(|command| command.path == path);
    let parent = command_entry.map_or_else(
        || clap::Command::new(program.to_owned()),
        |command| command.clap(program).mut_args(go_flags::for_help),
    );
    let children = ALL.iter().filter(|command| command.path.len() == path.len() + 1 && command.path.starts_with(path));
    parent
        .subcommands(children.map(|command| clap::Command::new(command.path[path.len()]).about(command.synopsis)))
        .subcommand_help_heading("Subcommands")
        .disable_help_flag(true)
        .disable_help_subcommand(true)
}

/// Returns the query parameters that filter an event's recipients.
fn filters(node: &Option<String>, service: &Option<String>, tag: &Option<String>) -> Params {
    let filters = [("node", node), ("service", service), ("tag", tag)];
    filters.into_iter().fold(Params::new(), |params, (name, filter)| match filter {
        Some(filter) => params.with(name, filter),
        None => params,
    })
}

/// Fetches the agent's node name.
async fn node_name(client: &Client) -> Result<String, tribune_client::Error> {
    let agent_self: serde_json::Value = client.get("/v1/agent/self", Params::new()).await?;
    Ok(agent_self["Config"]["NodeName"].as_str().unwrap_or_default().to_string())
}
