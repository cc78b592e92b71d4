//! Built-in configuration sources in HCL: the default settings and the dev mode overrides.

use super::schema::{ROOT, flatten_keys};
use super::setting::{Change, Key, Note, ValueType};
use std::fmt::Write;

/// Returns the first source, which holds the default of every setting.
pub fn defaults() -> String {
    fn write(keys: &'static [Key], text: &mut String) {
        for key in flatten_keys(keys).filter(|key| key.note == Note::Plain) {
            match (key.kind, key.change) {
                (ValueType::Object(inner), Change::Block) => {
                    let mut block = String::new();
                    write(inner, &mut block);
                    if !block.is_empty() {
                        let _ = writeln!(text, "{} {{\n{block}}}", key.name);
                    }
                }
                _ if key.default.is_empty() => {}
                _ => {
                    let _ = writeln!(text, "{} = {}", key.name, key.default);
                }
            }
        }
    }
    let mut text = String::new();
    write(ROOT, &mut text);
    text
}

/// The second source, which holds the overrides for `-dev` (`spec/agent-config.md` 4.1).
pub const DEV_DEFAULTS: &str = r#"
bind_addr = "127.0.0.1"
connect { enabled = true }
disable_anonymous_signature = true
disable_keyring_file = true
disable_update_check = true
enable_debug = true
gossip_lan { gossip_interval = "100ms" probe_interval = "100ms" probe_timeout = "100ms" suspicion_mult = 3 }
gossip_wan { gossip_interval = "100ms" probe_interval = "100ms" probe_timeout = "100ms" suspicion_mult = 3 }
log_level = "DEBUG"
peering { enabled = true }
performance { raft_multiplier = 1 }
ports { grpc = 8502 grpc_tls = 8503 }
server = true
ui_config { enabled = true }
"#;
