//! `peering read` (`spec/cli.md` 22).

use super::{Format, Peering, find, parse_peering, require_name};
use crate::connect::connect_with_context;
use crate::flags::{Api, reject_args};
use crate::names::NameSource;
use crate::output::{json, time};
use crate::{Command, Context, Exit, Run};
use std::fmt::Write;

/// The `peering read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["peering", "read"],
    "Read a peering connection",
    "Usage: {program} peering read [options]

  Prints the details of a peering.

      $ {program} peering read -name=east",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Name of the peer.
    #[arg(long, add = NameSource::Peers.completer())]
    name: String,
    #[command(flatten)]
    format: Format,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        require_name(&self.name)?;
        let as_json = self.format.is_json()?;
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let response = find(cx, &client, &self.name)?;
        cx.output(if as_json { json(&response, "") } else { pretty(&parse_peering(&response)?) });
        Ok(())
    }
}

fn pretty(peering: &Peering) -> String {
    let mut text = format!("Name:         {}\nID:           {}\n", peering.name, peering.id);
    let mut line = |args: std::fmt::Arguments<'_>| text.write_fmt(args).expect("writing to a String cannot fail");
    if let Some(at) = &peering.deleted_at {
        line(format_args!("DeletedAt:    {at}\n"));
    }
    line(format_args!("State:        {}\n", peering.state));
    if !peering.meta.is_empty() {
        line(format_args!("Meta:\n"));
        peering.meta.iter().for_each(|(key, value)| line(format_args!("    {key}={value}\n")));
    }
    line(format_args!("\nPeer ID:               {}\n", peering.peer_id));
    line(format_args!("Peer Server Name:      {}\n", peering.peer_server_name));
    line(format_args!("Peer CA Pems:          {}\n", peering.peer_ca_pems.len()));
    if !peering.peer_server_addresses.is_empty() {
        line(format_args!("Peer Server Addresses:\n"));
        peering.peer_server_addresses.iter().for_each(|address| line(format_args!("    {address}")));
    }
    let status = &peering.stream_status;
    let count = |services: &Option<Vec<String>>| services.as_ref().map_or(0, Vec::len);
    line(format_args!("\nImported Services: {}\n", count(&status.imported_services)));
    line(format_args!("Exported Services: {}\n\n", count(&status.exported_services)));
    let times = [
        ("Last Heartbeat:    ", &status.last_heartbeat),
        ("Last Send:         ", &status.last_send),
        ("Last Receive:      ", &status.last_receive),
    ];
    for (label, at) in times {
        line(format_args!("{label}{}\n", at.as_deref().map_or_else(|| "<nil>".to_owned(), time)));
    }
    line(format_args!("\nCreate Index: {}\nModify Index: {}\n", peering.create_index, peering.modify_index));
    text
}

#[cfg(test)]
mod tests {
    use super::super::StreamStatus;
    use super::*;

    #[test]
    fn peering_is_printed_like_consul() {
        let peering = Peering {
            id: "3b001063".into(),
            name: "cluster-02".into(),
            meta: [("env".to_owned(), "production".to_owned())].into(),
            state: "ACTIVE".into(),
            peer_id: "e83a315c".into(),
            peer_server_name: "server.dc1.peering.x.consul".into(),
            peer_server_addresses: vec!["10.0.0.1:8503".into()],
            stream_status: StreamStatus {
                exported_services: Some(vec!["a".into(), "b".into()]),
                last_send: Some("2026-11-20T22:30:15.1Z".into()),
                ..StreamStatus::default()
            },
            create_index: 89,
            modify_index: 90,
            ..Peering::default()
        };
        let expected = "Name:         cluster-02
ID:           3b001063
State:        ACTIVE
Meta:
    env=production

Peer ID:               e83a315c
Peer Server Name:      server.dc1.peering.x.consul
Peer CA Pems:          0
Peer Server Addresses:
    10.0.0.1:8503
Imported Services: 0
Exported Services: 2

Last Heartbeat:    <nil>
Last Send:         2026-11-20 22:30:15.1 +0000 UTC
Last Receive:      <nil>

Create Index: 89
Modify Index: 90
";
        assert_eq!(pretty(&peering), expected);
    }
}
