//! `members`: lists the gossip members of the cluster (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::{Api, Format, Partition};
use crate::output::{columns, pairs};
use crate::pattern;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_client::Params;
use tribune_codec::value::null_default;

/// The `members` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["members"],
    "List the members of the cluster",
    "Usage: {program} members [options]

  Lists the members of the cluster as seen by the agent.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Print all tags of every member.
    #[arg(long)]
    detailed: bool,
    /// Filter expression that a member must match.
    #[arg(long, value_name = "EXPRESSION")]
    filter: String,
    /// Network segment of the members.
    #[arg(long, default_value = "_all")]
    segment: String,
    /// Regular expression that a member's status must match.
    #[arg(long, default_value = ".*")]
    status: String,
    /// List the servers of all datacenters instead.
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<(), Partition>,
}

/// Member status names, indexed by status code.
const STATUS: [&str; 5] = ["none", "alive", "leaving", "left", "failed"];

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Member {
    name: String,
    addr: String,
    port: u16,
    #[serde(deserialize_with = "null_default")]
    tags: BTreeMap<String, String>,
    status: usize,
}

impl Member {
    fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }

    fn status(&self) -> &'static str {
        STATUS.get(self.status).copied().unwrap_or("unknown")
    }

    fn address(&self) -> String {
        if self.addr.contains(':') {
            format!("[{}]:{}", self.addr, self.port)
        } else {
            format!("{}:{}", self.addr, self.port)
        }
    }

    /// Fills in the partition and segment tags, which community edition members do not carry.
    fn fill_default_tags(&mut self, all_segments: bool) {
        if self.tag("ap").is_empty() {
            self.tags.insert("ap".into(), "default".into());
        }
        if self.tag("segment").is_empty() {
            self.tags.insert("segment".into(), "<default>".into());
        }
        if self.tag("role") == "consul" && all_segments {
            self.tags.insert("segment".into(), "<all>".into());
        }
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let status = pattern::compile(self.status.as_str()).or_exit("Failed to compile status regexp")?;
        let client = connect(cx, &self.api)?;
        let (segment, filter) = (self.segment.as_str(), self.filter.as_str());
        let params = Params::new()
            .with_if(!segment.is_empty(), "segment", segment)
            .with_if(self.wan, "wan", 1)
            .with_if(!filter.is_empty(), "filter", filter);
        let mut members: Vec<Member> =
            cx.block_on(client.get("/v1/agent/members", params)).or_exit("Error retrieving members")?;
        members.retain(|member| status.is_match(member.status()));
        if members.is_empty() {
            return Err(Exit::code(2));
        }
        members.iter_mut().for_each(|member| member.fill_default_tags(segment == "_all"));
        members.sort_by_cached_key(|member| {
            let order = (member.tag("role") != "consul", member.tag("ap") != "default");
            (order, member.tag("segment").to_string(), member.tag("ap").to_string(), member.name.clone())
        });
        if self.format.print_if_json(cx, &members)? {
            return Ok(());
        }
        let rows = if self.detailed { detailed(&members) } else { standard(&members) };
        cx.output(columns(&rows));
        Ok(())
    }
}

fn standard(members: &[Member]) -> Vec<Vec<String>> {
    let header = row!["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment"];
    let body = members.iter().map(|member| {
        let kind = match member.tag("role") {
            "consul" => "server",
            "node" => "client",
            _ => return row![member.name, member.address(), member.status(), "unknown", "", "", "", "", ""],
        };
        let build = member.tag("build").split(':').next().filter(|text| !text.is_empty()).unwrap_or("< 0.3");
        row![
            member.name,
            member.address(),
            member.status(),
            kind,
            build,
            member.tag("vsn"),
            member.tag("dc"),
            member.tag("ap"),
            member.tag("segment"),
        ]
    });
    std::iter::once(header).chain(body).collect()
}

fn detailed(members: &[Member]) -> Vec<Vec<String>> {
    let header = row!["Node", "Address", "Status", "Tags"];
    let body = members.iter().map(|m| row![m.name, m.address(), m.status(), pairs(&m.tags, ",")]);
    std::iter::once(header).chain(body).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, tags: &[(&str, &str)]) -> Member {
        let tags = tags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        Member { name: name.into(), addr: "::1".into(), port: 8301, tags, status: 1 }
    }

    #[test]
    fn server_spans_all_segments_and_roleless_member_is_unknown() {
        let mut server = member("s", &[("role", "consul"), ("build", "1.21.4:abc"), ("vsn", "2"), ("dc", "dc1")]);
        server.fill_default_tags(true);
        let mut other = member("x", &[]);
        other.fill_default_tags(true);
        let rows = standard(&[server, other]);
        assert_eq!(rows[1], ["s", "[::1]:8301", "alive", "server", "1.21.4", "2", "dc1", "default", "<all>"]);
        assert_eq!(rows[2], ["x", "[::1]:8301", "alive", "unknown", "", "", "", "", ""]);
    }
}
