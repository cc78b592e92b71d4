//! Logs to the local syslog daemon over its Unix datagram socket, in the local variant of RFC 3164.

use super::format::Record;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use tracing::Level;

/// Standard syslog socket paths.
const SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

/// Facility names, indexed by facility code.
const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP", "NTP",
    "AUDIT", "ALERT", "CLOCK", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// A connection to the daemon.
pub struct Syslog {
    socket: UnixDatagram,
    paths: Vec<PathBuf>,
    facility: usize,
}

impl Syslog {
    /// Connects to the local syslog daemon.
    ///
    /// # Errors
    /// Returns an error if the facility is unknown or no daemon is listening.
    pub fn open(facility: &str) -> io::Result<Syslog> {
        let facility = facility_number(facility).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("invalid syslog facility: {facility}"))
        })?;
        Syslog::connect(facility, SOCKETS.map(PathBuf::from).to_vec())
    }

    fn connect(facility: usize, paths: Vec<PathBuf>) -> io::Result<Syslog> {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        let syslog = Syslog { socket, paths, facility };
        match syslog.try_connect() {
            true => Ok(syslog),
            false => Err(io::Error::new(io::ErrorKind::NotConnected, "no syslog daemon is listening")),
        }
    }

    fn try_connect(&self) -> bool {
        self.paths.iter().any(|path| self.socket.connect(path).is_ok())
    }

    /// Sends a record. Drops it if the socket buffer is full, and reconnects if the daemon has
    /// restarted.
    pub fn write(&self, record: &Record, line: &str) {
        let message = message(self.facility, std::process::id(), record, line);
        let is_disconnected =
            self.socket.send(message.as_bytes()).is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock);
        if is_disconnected && self.try_connect() {
            let _ = self.socket.send(message.as_bytes());
        }
    }
}

fn facility_number(name: &str) -> Option<usize> {
    FACILITIES.iter().position(|facility| facility.eq_ignore_ascii_case(name))
}

/// Formats `<priority>time tag[pid]: line`, with the line's own time and level removed.
fn message(facility: usize, pid: u32, record: &Record, line: &str) -> String {
    let severity = match record.level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 5,
        Level::DEBUG => 6,
        Level::TRACE => 7,
    };
    let text = match line.starts_with('{') {
        true => line,
        false => line.split_once("] ").map_or(line, |(_, rest)| rest.trim_start()),
    };
    format!("<{}>{} consul[{pid}]: {}", facility * 8 + severity, record.time.format("%b %e %H:%M:%S"), text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_after_daemon_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("log");
        let daemon = UnixDatagram::bind(&path).expect("a socket");
        let syslog = Syslog::connect(3, vec![path.clone()]).expect("it listens");
        let record = Record::internal(Level::INFO, "hello", None);
        let is_delivered = |daemon: &UnixDatagram| {
            syslog.write(&record, &record.text());
            daemon.set_read_timeout(Some(std::time::Duration::from_secs(60))).expect("a time limit");
            let mut buffer = [0; 200];
            let length = daemon.recv(&mut buffer).expect("a message");
            String::from_utf8_lossy(&buffer[..length]).ends_with("hello")
        };
        assert!(is_delivered(&daemon));
        drop(daemon);
        syslog.write(&record, "lost");
        std::fs::remove_file(&path).expect("there");
        assert!(is_delivered(&UnixDatagram::bind(&path).expect("a socket")));
    }

    #[test]
    fn a_message_carries_priority_time_tag_and_text() {
        let record = Record::internal(Level::WARN, "Check is now critical", None);
        let facility = facility_number("local0").expect("known");
        let message = message(facility, 7, &record, &record.text());
        assert!(message.starts_with("<132>"), "{message}");
        assert!(message.ends_with(" consul[7]: agent: Check is now critical"), "{message}");
        assert_eq!(facility_number("LOCAL8"), None);
    }
}
