//! Every `fsync` and `fdatasync` of the Raft store goes through this module, so that the tests in
//! `power_loss` can cut the power at each of them.
//!
//! On macOS, `fsync` leaves data in the drive's cache, so the standard library uses `F_FULLFSYNC`
//! for both calls.

use std::fs::File;
use std::io;
use std::path::Path;

/// Makes the contents and the length of a file durable (`fdatasync`).
#[track_caller]
pub(crate) fn data(file: &File) -> io::Result<()> {
    sync(file, File::sync_data)
}

/// Makes a file durable with all its metadata (`fsync`).
#[track_caller]
pub(crate) fn all(file: &File) -> io::Result<()> {
    sync(file, File::sync_all)
}

/// Makes the file at `path` durable, or the entries of the directory at `path`.
#[track_caller]
pub(crate) fn path(path: &Path) -> io::Result<()> {
    all(&File::open(path)?)
}

#[track_caller]
fn sync(file: &File, call: fn(&File) -> io::Result<()>) -> io::Result<()> {
    #[cfg(test)]
    if super::power_loss::intercept(file, std::panic::Location::caller()) {
        return Ok(());
    }
    call(file)
}
