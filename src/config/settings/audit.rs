//! The `audit` block (`docs/audit.md`).

use crate::setting::{Key, rows, settings};
use tribune_types::GoDuration;

settings! {
    /// The `audit` block.
    AuditConfig {
        /// Enable the audit log.
        enabled: bool, Reload;
        /// Also log operations that arrive on the RPC port.
        rpc_enabled: bool = true, Reload;
        /// Also log read-only operations.
        include_reads: bool, Reload;
    }
    keys {
        /// Named audit log files. See [Audit log](audit.md).
        "sink": ObjectMap(SINK), Reload;
    }
    derived {
        /// The parsed `audit.sink` blocks.
        sinks: Vec<AuditSink>;
    }
}

const SINK: &[Key] = rows! {
    /// Sink type. Must be `file`.
    "type": Text, Reload;
    /// Record format. Must be `json`.
    "format": Text, Reload;
    /// Path of the log file, or a directory if it ends in `/`.
    "path": Text, Reload;
    /// Must be `best-effort`.
    "delivery_guarantee": Text, Reload;
    /// File mode, in octal.
    "mode": Text = "0600", Reload;
    /// Age at which the file is rotated.
    "rotate_duration": Text = "24h", Reload;
    /// Size in bytes at which the file is rotated.
    "rotate_bytes": Int, Reload;
    /// Number of rotated files to keep. 0 keeps all and a negative value keeps none.
    "rotate_max_files": Int, Reload;
};

/// One `audit.sink` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditSink {
    /// Label of the block.
    pub name: String,
    /// Path of the log file.
    pub path: String,
    /// File mode.
    pub mode: u32,
    /// Age at which the file is rotated. Zero disables this.
    pub rotate_duration: GoDuration,
    /// Size in bytes at which the file is rotated. 0 disables this.
    pub rotate_bytes: u64,
    /// Number of rotated files to keep. 0 keeps all and a negative value keeps none.
    pub rotate_max_files: i64,
}
