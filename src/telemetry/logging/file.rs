//! A log file with rotation by size and age (`spec/agent-config.md` 8).

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// File mode of the agent's log.
pub const MODE: u32 = 0o640;

/// Interval between checks that the path still refers to the open file.
const REOPEN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where to log and when to rotate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// Path of the active file.
    pub path: PathBuf,
    /// Age at which the file is rotated. Zero disables this.
    pub duration: Duration,
    /// Size in bytes at which the file is rotated. 0 disables this.
    pub bytes: u64,
    /// Number of rotated files to keep. 0 keeps all and a negative value keeps none.
    pub max_files: i64,
    /// Permissions of a new file.
    pub mode: u32,
}

impl Rotation {
    /// Returns the log file path for a configured value, appending `consul.log` if it ends in `/`.
    pub fn resolve_path(configured: &str) -> PathBuf {
        if configured.ends_with('/') { Path::new(configured).join("consul.log") } else { configured.into() }
    }

    /// Returns the file stem and the extension with its dot, which defaults to `.log`.
    fn name_parts(&self) -> (String, String) {
        let part = |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned());
        let extension =
            part(self.path.extension()).map_or_else(|| ".log".to_owned(), |extension| format!(".{extension}"));
        (part(self.path.file_stem()).unwrap_or_default(), extension)
    }
}

/// An open log file. After any failure, the next write tries again.
pub struct LogFile {
    rotation: Rotation,
    file: File,
    /// Device and inode.
    identity: (u64, u64),
    created: SystemTime,
    written: u64,
    /// False for devices and pipes, which must not be renamed (others use them) or reopened (that
    /// could block forever).
    is_file: bool,
    /// When the path was last checked.
    checked_at: Option<SystemTime>,
    /// Whether the last line was only partly written, usually because the disk was full.
    torn: bool,
}

impl LogFile {
    /// Opens the active file for append.
    ///
    /// # Errors
    /// Returns an error that includes the path if the file cannot be opened.
    pub fn open(rotation: Rotation) -> io::Result<LogFile> {
        let file = open_active(&rotation.path, rotation.mode)?;
        let metadata = file.metadata()?;
        Ok(LogFile {
            file,
            identity: (metadata.dev(), metadata.ino()),
            created: metadata.created().unwrap_or_else(|_| SystemTime::now()),
            written: metadata.len(),
            is_file: metadata.is_file(),
            checked_at: None,
            torn: false,
            rotation,
        })
    }

    /// Appends a line, rotating the file first if that is due.
    ///
    /// # Errors
    /// Returns an error if the write fails. Also returns one if reopening or rotating fails, in
    /// which case the line goes to the old file.
    pub fn write(&mut self, line: &[u8], now: SystemTime) -> io::Result<()> {
        let rotation_result = self.reopen_or_rotate(now);
        append(&mut self.file, line, &mut self.torn)?;
        self.written += line.len() as u64;
        rotation_result
    }

    fn reopen_or_rotate(&mut self, now: SystemTime) -> io::Result<()> {
        let since = |time: SystemTime| now.duration_since(time);
        if !self.checked_at.is_some_and(|checked_at| since(checked_at).is_ok_and(|age| age < REOPEN_CHECK_INTERVAL)) {
            self.reopen()?;
            self.checked_at = Some(now);
        }
        let too_big = self.rotation.bytes > 0 && self.written >= self.rotation.bytes;
        let age = since(self.created).unwrap_or_default();
        let too_old = !self.rotation.duration.is_zero() && age >= self.rotation.duration;
        if self.is_file && (too_big || too_old) { self.rotate(now) } else { Ok(()) }
    }

    /// Reopens the path if another program has moved or deleted the file.
    ///
    /// # Errors
    /// Returns an error if a new file cannot be opened. The old one then stays open.
    pub fn reopen(&mut self) -> io::Result<()> {
        if !self.is_file {
            return Ok(());
        }
        match std::fs::metadata(&self.rotation.path) {
            // The file may have been truncated in place.
            Ok(metadata) if (metadata.dev(), metadata.ino()) == self.identity => self.written = metadata.len(),
            Ok(metadata) if !metadata.is_file() => {
                return Err(io::Error::other(format!("{} is no longer a regular file", self.rotation.path.display())));
            }
            _ => *self = LogFile::open(self.rotation.clone())?,
        }
        Ok(())
    }

    fn rotate(&mut self, now: SystemTime) -> io::Result<()> {
        let (name, extension) = self.rotation.name_parts();
        let nanos = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let archived = self.rotation.path.with_file_name(format!("{name}-{nanos}{extension}"));
        std::fs::rename(&self.rotation.path, &archived)?;
        let checked_at = self.checked_at;
        match LogFile::open(self.rotation.clone()) {
            Ok(next) => *self = LogFile { created: now, checked_at, ..next },
            Err(error) => {
                // Undo the rename. The next write retries the rotation.
                std::fs::rename(archived, &self.rotation.path)?;
                return Err(error);
            }
        }
        self.prune()
    }

    /// Deletes the oldest rotated files beyond the limit.
    fn prune(&self) -> io::Result<()> {
        let keep = match self.rotation.max_files {
            0 => return Ok(()),
            limit => usize::try_from(limit).unwrap_or(0),
        };
        let mut rotated = self.rotated()?;
        rotated.sort_unstable();
        let surplus = rotated.len().saturating_sub(keep);
        rotated.into_iter().take(surplus).try_for_each(|(_, path)| std::fs::remove_file(path))
    }

    /// Returns the rotated files with the timestamps from their names.
    fn rotated(&self) -> io::Result<Vec<(u128, PathBuf)>> {
        let (name, extension) = self.rotation.name_parts();
        let directory = self.rotation.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let entries = std::fs::read_dir(directory.unwrap_or(Path::new(".")))?;
        let stamp = |path: &Path| {
            let file_name = path.file_name()?.to_str()?;
            file_name.strip_prefix(&name)?.strip_prefix('-')?.strip_suffix(&extension)?.parse::<u128>().ok()
        };
        Ok(entries.flatten().map(|entry| entry.path()).filter_map(|path| Some((stamp(&path)?, path))).collect())
    }
}

/// Writes a line. If the previous one was torn, terminates it first so that this one stays
/// readable.
fn append(file: &mut impl Write, line: &[u8], torn: &mut bool) -> io::Result<()> {
    if *torn {
        file.write_all(b"\n")?;
        *torn = false;
    }
    let mut rest = line;
    while !rest.is_empty() {
        match file.write(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(length) => rest = &rest[length..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                *torn = rest.len() < line.len();
                return Err(error);
            }
        }
    }
    Ok(())
}

fn open_active(path: &Path, mode: u32) -> io::Result<File> {
    let opened = OpenOptions::new().create(true).append(true).mode(mode).open(path);
    opened
        .map_err(|error| io::Error::new(error.kind(), format!("open {}: {}", path.display(), os_error_message(&error))))
}

/// Formats an OS error in lower case without its error number.
fn os_error_message(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(1_800_000_000);

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + START + Duration::from_secs(seconds)
    }

    fn open(directory: &Path, name: &str, bytes: u64, duration: u64, max_files: i64) -> LogFile {
        let rotation = Rotation {
            path: directory.join(name),
            duration: Duration::from_secs(duration),
            bytes,
            max_files,
            mode: MODE,
        };
        let mut file = LogFile::open(rotation).expect("a writable directory");
        file.created = at(0);
        file
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(directory).expect("a directory").flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn full_file_is_rotated_and_active_path_is_unchanged() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut file = open(directory.path(), "agent.txt", 10, 0, 0);
        file.write(b"0123456789\n", at(1)).expect("written");
        file.write(b"next\n", at(2)).expect("written");
        assert_eq!(names(directory.path()), ["agent-1800000002000000000.txt", "agent.txt"]);
        assert_eq!(std::fs::read(directory.path().join("agent.txt")).expect("read"), b"next\n");
    }

    #[test]
    fn an_old_file_is_rotated_and_surplus_files_are_deleted() {
        for (max_files, expected) in [(0, 4), (2, 2), (-1, 0)] {
            let directory = tempfile::tempdir().expect("a directory");
            let mut file = open(directory.path(), "agent", 0, 60, max_files);
            for minute in 1..=4 {
                file.write(b"line\n", at(minute * 60)).expect("written");
            }
            let rotated = names(directory.path()).iter().filter(|name| name.ends_with(".log")).count();
            assert_eq!(rotated, expected, "log_rotate_max_files = {max_files}");
        }
    }

    #[test]
    fn moved_or_deleted_file_is_recreated() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("agent.log");
        let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        let mut file = open(directory.path(), "agent.log", 0, 0, 0);
        file.write(b"one\n", at(1)).expect("written");
        let moved = directory.path().join("agent.log.1");
        std::fs::rename(&path, &moved).expect("moved");
        file.reopen().expect("made again");
        file.write(b"two\n", at(1)).expect("written");
        assert_eq!((read(&moved), read(&path)), ("one\n".to_owned(), "two\n".to_owned()));
        std::fs::remove_file(&path).expect("deleted");
        file.write(b"three\n", at(2)).expect("written");
        assert_eq!(read(&path), "three\n", "the deletion is detected without a reopen");
    }

    #[test]
    fn failed_rotation_loses_no_lines_and_is_retried() {
        let directory = tempfile::tempdir().expect("a directory");
        let (dir, away) = (directory.path().join("log"), directory.path().join("away"));
        std::fs::create_dir(&dir).expect("made");
        let mut file = open(&dir, "agent.log", 4, 0, 0);
        file.write(b"one\n", at(1)).expect("written");
        std::fs::rename(&dir, &away).expect("moved");
        assert!(file.write(b"two\n", at(3)).is_err(), "the directory is missing");
        assert_eq!(std::fs::read(away.join("agent.log")).expect("read"), b"one\ntwo\n");
        std::fs::rename(&away, &dir).expect("moved back");
        file.write(b"three\n", at(5)).expect("written");
        assert_eq!(std::fs::read(dir.join("agent.log")).expect("read"), b"three\n");
        assert_eq!(names(&dir).len(), 2);
    }

    /// A fake disk with its contents and capacity.
    struct Disk(Vec<u8>, usize);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let length = bytes.len().min(self.1 - self.0.len());
            self.0.extend_from_slice(&bytes[..length]);
            if length == 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(length) }
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn full_disk_loses_only_lines_that_do_not_fit() {
        let (mut disk, mut torn) = (Disk(Vec::new(), 6), false);
        let mut write = |disk: &mut Disk, line: &[u8]| append(disk, line, &mut torn).is_ok();
        assert!(write(&mut disk, b"one\n"));
        assert!(!write(&mut disk, b"two\n") && !write(&mut disk, b"three\n"));
        disk.1 = 100;
        assert!(write(&mut disk, b"four\n"));
        assert_eq!(disk.0, b"one\ntw\nfour\n");
    }

    #[test]
    fn pipe_is_never_renamed() {
        let directory = tempfile::tempdir().expect("a directory");
        let pipe = directory.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
        let _reader = OpenOptions::new().read(true).write(true).open(&pipe).expect("its other end");
        let mut file = open(directory.path(), "pipe", 1, 1, 0);
        file.write(b"one\n", at(1)).expect("written");
        file.write(b"two\n", at(100)).expect("written");
        assert_eq!(names(directory.path()), ["pipe"]);
    }

    #[test]
    fn a_path_that_ends_in_a_slash_is_a_directory() {
        assert_eq!(Rotation::resolve_path("/var/log/x/"), Path::new("/var/log/x/consul.log"));
        assert_eq!(Rotation::resolve_path("/var/log/x.log"), Path::new("/var/log/x.log"));
    }

    #[test]
    fn open_error_names_path() {
        let rotation = Rotation {
            path: "/nonexistent/agent.log".into(),
            duration: Duration::ZERO,
            bytes: 0,
            max_files: 0,
            mode: MODE,
        };
        let error = LogFile::open(rotation).err().expect("there is no such directory");
        assert_eq!(error.to_string(), "open /nonexistent/agent.log: no such file or directory");
    }
}
