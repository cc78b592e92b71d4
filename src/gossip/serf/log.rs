//! Logging under the pool's logger name.

use std::fmt;

/// Identifies a pool in the log. Its layers log as `agent.<role>.serf.<net>` and
/// `agent.<role>.memberlist.<net>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logger {
    /// LAN pool of a server.
    ServerLan,
    /// WAN pool of a server.
    ServerWan,
    /// LAN pool of a client agent.
    ClientLan,
}

/// The gossip layer that a log line comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// Members, events, queries.
    Serf,
    /// Packets, streams, failure detection.
    Memberlist,
}

macro_rules! levels {
    ($($(#[$doc:meta])* $name:ident)*) => {
        impl Logger {$(
            $(#[$doc])*
            pub fn $name(self, layer: Layer, text: fmt::Arguments) {
                match (self, layer) {
                    (Logger::ServerLan, Layer::Serf) => tracing::$name!(target: "agent.server.serf.lan", "serf: {text}"),
                    (Logger::ServerWan, Layer::Serf) => tracing::$name!(target: "agent.server.serf.wan", "serf: {text}"),
                    (Logger::ClientLan, Layer::Serf) => tracing::$name!(target: "agent.client.serf.lan", "serf: {text}"),
                    (Logger::ServerLan, Layer::Memberlist) => {
                        tracing::$name!(target: "agent.server.memberlist.lan", "memberlist: {text}");
                    }
                    (Logger::ServerWan, Layer::Memberlist) => {
                        tracing::$name!(target: "agent.server.memberlist.wan", "memberlist: {text}");
                    }
                    (Logger::ClientLan, Layer::Memberlist) => {
                        tracing::$name!(target: "agent.client.memberlist.lan", "memberlist: {text}");
                    }
                }
            }
        )*}
    };
}

levels! {
    /// Logs at debug level.
    debug
    /// Logs at info level.
    info
    /// Logs at warning level.
    warn
    /// Logs at error level.
    error
}

impl Logger {
    /// Logs a message from the SWIM layer, which may already have the `memberlist: ` prefix.
    pub fn log_swim(self, level: tracing::Level, text: &str) {
        let text = text.strip_prefix("memberlist: ").unwrap_or(text);
        let text = format_args!("{text}");
        match level {
            tracing::Level::ERROR => self.error(Layer::Memberlist, text),
            tracing::Level::WARN => self.warn(Layer::Memberlist, text),
            tracing::Level::INFO => self.info(Layer::Memberlist, text),
            _ => self.debug(Layer::Memberlist, text),
        }
    }
}
