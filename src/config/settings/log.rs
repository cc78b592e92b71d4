//! Logging settings (`spec/agent-config.md` 8).

use crate::setting::{enum_setting, settings};
use tribune_types::GoDuration;

enum_setting! {
    /// The minimum severity that is logged.
    LogLevel by eq_ignore_ascii_case {
        /// All messages.
        Trace = "TRACE",
        /// Diagnostic details.
        Debug = "DEBUG",
        /// Normal operational events.
        #[default]
        Info = "INFO",
        /// Potential problems.
        Warn = "WARN",
        /// Alias for `ERROR`.
        Err = "ERR",
        /// Failures.
        Error = "ERROR",
    }
}

/// Error message for an invalid [`LogLevel`]. `{}` is replaced with the value.
pub const INVALID_LOG_LEVEL_MESSAGE: &str =
    "Invalid log level: {}. Valid log levels are: [TRACE DEBUG INFO WARN ERR ERROR]";

settings! {
    /// Log settings.
    LogConfig {
        /// Minimum severity to log. Case-insensitive.
        log_level: LogLevel = "INFO", Reload, "Logging.LogLevel";
        /// Log in JSON format, one object per line.
        log_json: bool, Restart, "Logging.LogJSON";
        /// Also log to this file. If the path ends in `/`, the file name is `consul.log`.
        log_file: Option<String>, Restart, "Logging.LogFilePath";
        /// Age at which the log file is rotated.
        log_rotate_duration: GoDuration = "24h", Restart, "Logging.LogRotateDuration";
        /// Size in bytes at which the log file is rotated. 0 disables this.
        log_rotate_bytes: u64, Restart, "Logging.LogRotateBytes";
        /// Number of rotated files to keep. 0 keeps all and a negative value keeps none.
        log_rotate_max_files: i64, Restart, "Logging.LogRotateMaxFiles";
        /// Also log to syslog.
        enable_syslog: bool, Restart, "Logging.EnableSyslog";
        /// Syslog facility.
        syslog_facility: String = "LOCAL0", Restart, "Logging.SyslogFacility";
    }
}
