//! `keyring`: manages gossip encryption keys (`spec/cli.md` 17).

use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};
use serde::Deserialize;
use std::collections::BTreeMap;
use tribune_client::{Body, Method, Params};
use tribune_codec::value::null_default;
use tribune_types::secret::hidden;

/// The `keyring` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["keyring"],
    "Manage gossip layer encryption keys",
    "Usage: {program} keyring [options]

  Lists, installs and removes gossip encryption keys, and sets the primary key.
  To rotate keys, -install the new key, -use it, then -remove the old one.
  Every action applies to the LAN and WAN pools of all datacenters and must be
  sent to a server.

  The exit code is 1 if a node did not respond or reported a failure.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Key to add; it is not used for encryption yet.
    #[arg(long)]
    install: String,
    /// List the keys and how many nodes have them.
    #[arg(long)]
    list: bool,
    /// List the primary keys, which are used for encryption.
    #[arg(long)]
    list_primary: bool,
    /// With -list, query only the local datacenter.
    #[arg(long)]
    local_only: bool,
    /// Number of nodes that relay each response, from 0 to 5.
    #[arg(long)]
    relay_factor: i64,
    /// Key to remove. The primary key cannot be removed.
    #[arg(long)]
    remove: String,
    /// Installed key to make the primary key.
    #[arg(long = "use")]
    primary: String,
    #[command(flatten)]
    api: Api<(), ()>,
}

#[derive(derive_more::Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Pool {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: String,
    segment: String,
    #[serde(deserialize_with = "null_default")]
    messages: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_default")]
    #[debug("{}", hidden(keys))]
    keys: BTreeMap<String, u64>,
    #[serde(deserialize_with = "null_default")]
    #[debug("{}", hidden(primary_keys))]
    primary_keys: BTreeMap<String, u64>,
    num_nodes: u64,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let lists = [self.list, self.list_primary].into_iter().filter(|set| *set).count();
        let changes = [
            (&self.install, Method::POST, "==> Installing new gossip encryption key..."),
            (&self.primary, Method::PUT, "==> Changing primary gossip encryption key..."),
            (&self.remove, Method::DELETE, "==> Removing gossip encryption key..."),
        ];
        let changes: Vec<_> = changes.into_iter().filter(|(key, ..)| !key.is_empty()).collect();
        match lists + changes.len() {
            0 => return Err(Exit::help()),
            1 => {}
            _ => return Err(Exit::error("Only a single action is allowed")),
        }
        let relay = self.relay_factor;
        if !(0..=5).contains(&relay) {
            return Err(Exit::error("Error parsing relay factor: Relay factor must be in range: [0, 5]"));
        }
        if self.local_only && lists == 0 {
            return Err(Exit::error("Error validating local-only: local-only can only be set for list requests"));
        }
        let client = connect(cx, &self.api)?;
        let params =
            Params::new().with_if(relay != 0, "relay-factor", relay).with_if(self.local_only, "local-only", true);
        let send = |method, body| cx.block_on(client.send(method, "/v1/operator/keyring", params, body));
        let Some((key, method, announcement)) = changes.into_iter().next() else {
            let primary = self.list_primary;
            cx.output(if primary {
                "==> Gathering installed primary encryption keys..."
            } else {
                "==> Gathering installed encryption keys..."
            });
            let response = send(Method::GET, None).and_then(|response| response.success()).or_exit("error")?;
            let pools: Vec<Pool> = response.json().or_exit("error")?;
            pools.iter().for_each(|pool| cx.output(describe(pool, primary)));
            return Ok(());
        };
        cx.output(announcement);
        let body = Body::json(&serde_json::json!({"Key": key}));
        send(method, Some(body)).and_then(|response| response.success()).or_exit("error")?;
        Ok(())
    }
}

fn describe(pool: &Pool, primary: bool) -> String {
    let name = if pool.wan { "WAN".to_string() } else { format!("{} (LAN)", pool.datacenter) };
    let segment = if pool.segment.is_empty() { String::new() } else { format!(" [{}]", pool.segment) };
    let mut text = format!("\n{name}{segment}:");
    for (node, message) in &pool.messages {
        text.push_str(&format!("\n  ===> {node}: {message}"));
    }
    for (key, nodes) in if primary { &pool.primary_keys } else { &pool.keys } {
        text.push_str(&format!("\n  {key} [{nodes}/{}]", pool.num_nodes));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_show_their_keys_and_how_many_nodes_have_them() {
        let pool: Pool =
            serde_json::from_str(r#"{"WAN":false,"Datacenter":"dc1","Keys":{"abc=":2},"NumNodes":3,"Messages":null}"#)
                .expect("pool");
        assert_eq!(describe(&pool, false), "\ndc1 (LAN):\n  abc= [2/3]");
    }
}
