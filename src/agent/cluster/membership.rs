//! Reacts to LAN gossip: maintains the server list, notices new leaders and dispatches user events.

use crate::cluster::client::Client;
use crate::cluster::gossip;
use crate::{Agent, Delegate};
use std::collections::HashMap;
use std::sync::Arc;
use tribune_gossip::{Event, Member};
use tribune_rpc::ServerAddress;
use tribune_types::Error;

/// Formats a server for the log.
fn describe_server(server: &ServerAddress) -> String {
    format!("{} (Addr: tcp/{}) (DC: {})", server.name, server.address, server.datacenter)
}

impl Agent {
    /// Spawns the tasks that watch the LAN pool until it shuts down.
    pub(crate) fn follow_lan(&self) {
        let mut events = self.lan().subscribe();
        let agent = self.clone();
        crate::spawn(async move {
            while let Some(event) = events.recv().await {
                if let Event::User(event) = event {
                    agent.user_event(&event).await;
                }
            }
        });
        if let Delegate::Client(client) = self.delegate() {
            crate::spawn(self.clone().follow_servers(client.clone()));
            let (agent, client) = (self.clone(), client.clone());
            crate::spawn(async move {
                let nodes = || agent.lan().alive_count();
                client.servers().keep_balanced(client.connections(), nodes).await;
            });
        }
    }

    /// Keeps the server list in sync with gossip membership.
    async fn follow_servers(self, client: Client) {
        let mut changes = self.lan().changes();
        let mut known_servers = HashMap::new();
        loop {
            changes.borrow_and_update();
            if self.update_servers(&client, &mut known_servers) {
                self.notify_server_up();
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Updates the server list and returns whether any server was added.
    fn update_servers(&self, client: &Client, known_servers: &mut HashMap<String, Arc<Member>>) -> bool {
        let datacenter = self.config().datacenter.clone();
        let members = self.lan().members();
        let mut next = HashMap::new();
        let mut added = false;
        for member in members.iter().filter(|member| member.is_alive() && member.tag("role") == "consul") {
            next.insert(member.name.clone(), Arc::clone(member));
            if known_servers.get(&member.name).is_some_and(|before| before == member) {
                continue;
            }
            match gossip::server_address(member, &datacenter) {
                Some(server) => {
                    added = true;
                    tracing::info!(target: "agent.client", server = describe_server(&server), "adding server");
                    client.servers().add(server);
                }
                None if member.tag("dc") != datacenter => {
                    tracing::warn!(
                        target: "agent.client", server = member.name,
                        "server has joined the wrong cluster: wrong datacenter"
                    );
                }
                None => {}
            }
        }
        for name in known_servers.keys().filter(|name| !next.contains_key(*name)) {
            let list = client.servers().list();
            let Some(server) = list.iter().find(|server| server.name == *name) else { continue };
            tracing::info!(target: "agent.client", server = describe_server(server), "removing server");
            client.servers().remove(name);
            client.connections().evict(server.address);
        }
        *known_servers = next;
        added
    }

    /// Waits until a client agent has no known servers, and returns the error for pending reads.
    pub(crate) async fn wait_until_no_servers(&self) -> Error {
        match self.delegate() {
            Delegate::Client(client) => client.servers().wait_until_empty().await,
            Delegate::Server(_) => std::future::pending().await,
        }
        Error::new("No known Consul servers")
    }

    /// Notifies anti-entropy and the cache that a new server or leader is available.
    pub(crate) fn notify_server_up(&self) {
        self.inner.server_up.send_modify(|count| *count += 1);
        self.cache().retry();
    }
}
