//! Writing an archive: `meta.json`, `state.bin`, `SHA256SUMS`, in this order and in one pass.
//!
//! The size of the state precedes it in the archive, but is only known after writing it. The front
//! of the archive is therefore a separate gzip member (RFC 1952 2.2) that is written last, into
//! reserved space.

use super::tar::{CountingWriter, write_end, write_header, write_member, write_padding};
use super::threads::write_behind;
use super::{Meta, Sha256};
use flate2::{Compression, GzBuilder};
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::time::UNIX_EPOCH;

/// The gzip level, which gives most of the compression in a fraction of the time.
const LEVEL: u32 = 1;

/// Writes an archive at the start of `out`, and stores the size of the state in `meta`.
pub fn write<W: Write + Seek + Send>(
    mut out: W,
    meta: &mut Meta,
    state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<W> {
    let modified = tribune_env::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    meta.size = u64::MAX;
    let reserved = front_member(meta, modified, 0)?.0;
    out.seek(SeekFrom::Start(reserved.len() as u64))?;
    let mut gzip = GzBuilder::new().write(BufWriter::with_capacity(256 << 10, out), Compression::new(LEVEL));

    let mut sum = Sha256::default();
    let mut counted = CountingWriter { out: HashingWriter { out: &mut gzip, sum: &mut sum }, written: 0 };
    write_behind(&mut counted, state)?;
    meta.size = counted.written;
    write_padding(&mut gzip, meta.size)?;

    let (short, json_sum) = front_member(meta, modified, 0)?;
    let sums = format!("{}  meta.json\n{}  state.bin\n", hex(&json_sum), hex(&sum.finish()));
    write_member(&mut gzip, "SHA256SUMS", sums.as_bytes(), modified)?;
    write_end(&mut gzip)?;
    let mut out = gzip.finish()?.into_inner().map_err(|error| error.into_error())?;

    out.rewind()?;
    out.write_all(&front_member(meta, modified, reserved.len() - short.len())?.0)?;
    Ok(out)
}

/// Returns an uncompressed gzip member with `meta.json`, the header of `state.bin` and `fill` bytes
/// of padding. Also returns the digest of `meta.json`.
fn front_member(meta: &Meta, modified: u64, fill: usize) -> io::Result<(Vec<u8>, [u8; 32])> {
    let mut json = serde_json::to_vec(meta)?;
    json.push(b'\n');
    // A gzip extra field (RFC 1952 2.3.1.1): a two-letter ID, the length and the content.
    let mut extra = b"to".to_vec();
    extra.extend_from_slice(&(fill as u16).to_le_bytes());
    extra.resize(extra.len() + fill, 0);
    let mut gzip = GzBuilder::new().extra(extra).write(Vec::new(), Compression::none());
    write_member(&mut gzip, "meta.json", &json, modified)?;
    write_header(&mut gzip, "state.bin", meta.size, modified)?;
    Ok((gzip.finish()?, Sha256::digest(&json)))
}

struct HashingWriter<'a> {
    out: &'a mut (dyn Write + Send),
    sum: &'a mut Sha256,
}

impl Write for HashingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write_all(bytes)?;
        self.sum.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Encodes bytes as lowercase hex.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
