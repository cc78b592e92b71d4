//! Atomic file output. Content is written to a temporary file, synced, and then renamed into place.
//! Special files such as FIFOs and devices are written to, never replaced.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Maximum number of symlinks to follow.
const MAX_SYMLINKS: usize = 40;

/// Where the content goes when it is complete.
#[derive(Debug)]
enum Target {
    Stdout,
    /// A FIFO, device or other special file.
    Stream(PathBuf),
    /// A temporary file and the path in the same directory that it is renamed to.
    File(NamedTempFile, PathBuf),
}

/// Output that has not been published yet. Dropping it leaves the destination unchanged.
#[derive(Debug)]
pub struct AtomicFile {
    /// The temporary file, which can be written and read back before [`AtomicFile::publish`].
    pub file: File,
    destination: Target,
}

/// Resolves symlinks, so that the target is replaced and the link is preserved.
fn resolve_symlinks(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_SYMLINKS {
        match fs::read_link(&path) {
            Ok(next) => path = path.parent().unwrap_or(Path::new("")).join(next),
            Err(_) => return Ok(path),
        }
    }
    Err(nix::errno::Errno::ELOOP.into())
}

/// Returns true for paths such as `/dev/stdout`, which may resolve to a regular file that other
/// processes also write to.
fn is_device(path: &Path) -> bool {
    ["/dev", "/proc"].iter().any(|dir| path.starts_with(dir))
}

impl AtomicFile {
    /// Starts writing to `path`, or to stdout for `-`. The file gets mode 0600, unless
    /// `preserve_mode` is set and it replaces an existing file, whose mode and owner it then
    /// inherits.
    ///
    /// # Errors
    /// Returns an error if `path` is a directory or its parent is not writable.
    pub fn new(path: &Path, preserve_mode: bool) -> io::Result<AtomicFile> {
        let metadata = match fs::metadata(path) {
            _ if path == Path::new("-") => {
                return Ok(AtomicFile { file: tempfile::tempfile()?, destination: Target::Stdout });
            }
            Ok(metadata) if metadata.is_dir() => return Err(ErrorKind::IsADirectory.into()),
            Ok(metadata) if !metadata.is_file() || is_device(path) => {
                return Ok(AtomicFile { file: tempfile::tempfile()?, destination: Target::Stream(path.to_owned()) });
            }
            metadata => metadata.ok().filter(|_| preserve_mode),
        };
        let path = resolve_symlinks(path)?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mode = metadata.as_ref().map_or(0o600, |metadata| metadata.permissions().mode() & 0o7777);
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".");
        let temp_file = tempfile::Builder::new().prefix(&name).tempfile_in(dir)?;
        if let Some(metadata) = metadata {
            use std::os::unix::fs::MetadataExt;
            // Only root can change the owner; other users already own the file.
            let _ = std::os::unix::fs::fchown(temp_file.as_file(), Some(metadata.uid()), Some(metadata.gid()));
        }
        temp_file.as_file().set_permissions(Permissions::from_mode(mode))?;
        Ok(AtomicFile { file: temp_file.reopen()?, destination: Target::File(temp_file, path) })
    }

    /// Returns true if the content goes to a stream, in which case messages belong on stderr.
    pub fn is_stream(&self) -> bool {
        !matches!(self.destination, Target::File(..))
    }

    /// Syncs the content and moves it into place, or copies it to the stream.
    ///
    /// # Errors
    /// Returns I/O errors, such as a full disk or a closed pipe. An existing file is left
    /// unchanged.
    pub fn publish(mut self) -> io::Result<()> {
        let mut copy = |to: &mut dyn Write| {
            self.file.rewind()?;
            io::copy(&mut self.file, to).and_then(|_| to.flush())
        };
        match self.destination {
            Target::Stdout => copy(&mut io::stdout().lock()),
            Target::Stream(path) => copy(&mut fs::OpenOptions::new().write(true).open(path)?),
            Target::File(temp_file, path) => {
                self.file.sync_all()?;
                temp_file.persist(&path)?;
                File::open(path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))?
                    .sync_all()
            }
        }
    }
}

/// Writes a file atomically.
///
/// # Errors
/// Returns the errors of [`AtomicFile::new`] and [`AtomicFile::publish`].
pub fn write(path: &Path, content: &[u8], preserve_mode: bool) -> io::Result<()> {
    let mut temp_file = AtomicFile::new(path, preserve_mode)?;
    temp_file.file.write_all(content)?;
    temp_file.publish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{FileTypeExt, symlink};

    #[test]
    fn write_is_atomic_and_preserves_symlinks() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = |name: &str| dir.path().join(name);
        let mode = |name: &str| fs::metadata(path(name)).expect("exists").permissions().mode() & 0o777;
        fs::write(path("old"), "old").expect("written");
        fs::set_permissions(path("old"), Permissions::from_mode(0o640)).expect("changed");
        symlink("old", path("link")).expect("a link");
        symlink("new", path("dangling")).expect("a link");
        let mut temp_file = AtomicFile::new(&path("link"), true).expect("a draft");
        temp_file.file.write_all(b"half").expect("written");
        drop(temp_file);
        assert_eq!(fs::read_to_string(path("old")).expect("reads"), "old", "the old content is unchanged");
        for name in ["link", "dangling"] {
            write(&path(name), b"new", true).expect("writes");
            assert!(fs::symlink_metadata(path(name)).expect("exists").is_symlink(), "{name}");
            assert_eq!(fs::read_to_string(path(name)).expect("reads"), "new", "{name}");
        }
        assert_eq!((mode("old"), mode("new")), (0o640, 0o600));
        write(&path("old"), b"secret", false).expect("writes");
        assert_eq!(mode("old"), 0o600);
        assert_eq!(fs::read_dir(dir.path()).expect("reads").count(), 4, "no temporary file is left behind");
    }

    #[test]
    fn special_files_are_written_to_and_directories_rejected() {
        let dir = tempfile::tempdir().expect("temporary directory");
        assert_eq!(write(dir.path(), b"x", false).expect_err("a directory").kind(), ErrorKind::IsADirectory);
        let fifo = dir.path().join("fifo");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).expect("a FIFO");
        let reader = std::thread::spawn({
            let fifo = fifo.clone();
            move || fs::read_to_string(fifo).expect("reads")
        });
        write(&fifo, b"through", false).expect("writes");
        assert_eq!(reader.join().expect("ends"), "through");
        assert!(fs::symlink_metadata(&fifo).expect("exists").file_type().is_fifo());
        write(Path::new("/dev/null"), b"x", false).expect("writes");
    }
}
