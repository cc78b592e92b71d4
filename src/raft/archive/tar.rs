//! The subset of tar and gzip that snapshot archives need, with the same error messages as Consul.

use flate2::bufread::MultiGzDecoder;
use std::io::{self, BufRead, BufReader, Read, Write};

const BLOCK: usize = 512;

/// A gzip decoder whose error messages match Consul's.
pub(crate) struct Gunzip<R: Read>(MultiGzDecoder<BufReader<CountingReader<R>>>);

/// Counts the bytes read.
struct CountingReader<R> {
    from: R,
    bytes: u64,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(into)?;
        self.bytes += read as u64;
        Ok(read)
    }
}

impl<R: Read> Gunzip<R> {
    /// Checks the gzip header. The error is the bare reason, without context.
    pub fn new(from: R) -> Result<Gunzip<R>, String> {
        let mut from = BufReader::with_capacity(64 << 10, CountingReader { from, bytes: 0 });
        let head = from.fill_buf().map_err(|error| error.to_string())?;
        match head {
            [] => Err("EOF".into()),
            [0x1f, 0x8b, 8, ..] if head.len() >= 10 => Ok(Gunzip(MultiGzDecoder::new(from))),
            _ if head.len() < 10 => Err("unexpected EOF".into()),
            _ => Err("gzip: invalid header".into()),
        }
    }
}

impl<R: Read> Gunzip<R> {
    /// Returns the number of compressed bytes read.
    pub fn compressed_bytes(&self) -> u64 {
        self.0.get_ref().get_ref().bytes
    }
}

impl<R: Read> Read for Gunzip<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(|error| {
            let message = match error.kind() {
                io::ErrorKind::UnexpectedEof => "unexpected EOF".to_owned(),
                io::ErrorKind::InvalidInput if error.to_string().contains("checksum") => {
                    "gzip: invalid checksum".to_owned()
                }
                io::ErrorKind::InvalidInput if error.to_string().contains("header") => {
                    "gzip: invalid header".to_owned()
                }
                io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => "flate: corrupt input".to_owned(),
                _ => return error,
            };
            io::Error::new(error.kind(), message)
        })
    }
}

/// The name and size of a tar member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub name: String,
    pub size: u64,
}

/// Reads tar members sequentially.
pub(crate) struct TarReader<R> {
    from: R,
    /// Bytes of the current member that were not read yet.
    remaining: u64,
    /// Padding after the current member.
    pad: u64,
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn unexpected_eof() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF")
}

impl<R: Read> TarReader<R> {
    pub fn new(from: R) -> TarReader<R> {
        TarReader { from, remaining: 0, pad: 0 }
    }

    /// Skips the rest of the current member and returns the next one, or `None` at the end.
    pub fn next(&mut self) -> io::Result<Option<Member>> {
        loop {
            let skip = self.remaining + self.pad;
            if io::copy(&mut (&mut self.from).take(skip), &mut io::sink())? < skip {
                return Err(unexpected_eof());
            }
            (self.remaining, self.pad) = (0, 0);
            let Some(block) = self.block()? else { return Ok(None) };
            if block.iter().all(|byte| *byte == 0) {
                return match self.block()? {
                    None => Ok(None),
                    Some(second) if second.iter().all(|byte| *byte == 0) => Ok(None),
                    Some(_) => Err(invalid("archive/tar: invalid tar header")),
                };
            }
            let (kind, member) = header(&block)?;
            self.remaining = member.size;
            self.pad = (BLOCK as u64 - member.size % BLOCK as u64) % BLOCK as u64;
            match kind {
                b'0' | 0 | b'7' => return Ok(Some(member)),
                // Extended headers only refine the next member's timestamps and owner.
                b'x' | b'g' => continue,
                _ => return Ok(Some(member)),
            }
        }
    }

    /// Reads one block, or returns `None` at the end of the stream.
    fn block(&mut self) -> io::Result<Option<[u8; BLOCK]>> {
        let mut block = [0; BLOCK];
        let mut filled = 0;
        while filled < BLOCK {
            match self.from.read(&mut block[filled..])? {
                0 if filled == 0 => return Ok(None),
                0 => return Err(unexpected_eof()),
                read => filled += read,
            }
        }
        Ok(Some(block))
    }

    pub fn get_mut(&mut self) -> &mut R {
        &mut self.from
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let want = into.len().min(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        if want == 0 {
            return Ok(0);
        }
        let read = self.from.read(&mut into[..want])?;
        if read == 0 {
            return Err(unexpected_eof());
        }
        self.remaining -= read as u64;
        Ok(read)
    }
}

fn header(block: &[u8; BLOCK]) -> io::Result<(u8, Member)> {
    let bad = || invalid("archive/tar: invalid tar header");
    let sum: u64 =
        block.iter().enumerate().map(|(at, byte)| if (148..156).contains(&at) { 32 } else { *byte as u64 }).sum();
    if number(&block[148..156]) != Some(sum) {
        return Err(bad());
    }
    let text =
        |field: &[u8]| String::from_utf8_lossy(field.split(|byte| *byte == 0).next().unwrap_or(&[])).into_owned();
    let name = text(&block[..100]);
    let prefix = if &block[257..263] == b"ustar\0" { text(&block[345..500]) } else { String::new() };
    let name = if prefix.is_empty() { name } else { format!("{prefix}/{name}") };
    Ok((block[156], Member { name, size: number(&block[124..136]).ok_or_else(bad)? }))
}

/// Parses an octal field, or the binary form that GNU tar uses for large values.
fn number(field: &[u8]) -> Option<u64> {
    if field[0] & 0x80 != 0 {
        let mut value = u64::from(field[0] & 0x7f);
        for byte in &field[1..] {
            value = value.checked_mul(256)?.checked_add(u64::from(*byte))?;
        }
        return Some(value);
    }
    let text = std::str::from_utf8(field).ok()?.trim_matches(|c| c == ' ' || c == '\0');
    if text.is_empty() { Some(0) } else { u64::from_str_radix(text, 8).ok() }
}

/// Writes a member's header, content and padding.
pub(crate) fn write_member(out: &mut impl Write, name: &str, content: &[u8], modified: u64) -> io::Result<()> {
    write_header(out, name, content.len() as u64, modified)?;
    out.write_all(content)?;
    write_padding(out, content.len() as u64)
}

/// Writes the header for a member of `size` bytes.
pub(crate) fn write_header(out: &mut impl Write, name: &str, size: u64, modified: u64) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(size);
    header.set_mtime(modified);
    header.set_entry_type(tar::EntryType::Regular);
    header.set_cksum();
    out.write_all(header.as_bytes())
}

/// Pads the last block of a member of `size` bytes.
pub(crate) fn write_padding(out: &mut impl Write, size: u64) -> io::Result<()> {
    out.write_all(&[0; BLOCK][..(BLOCK - (size % BLOCK as u64) as usize) % BLOCK])
}

/// Writes the end of a tar.
pub(crate) fn write_end(out: &mut impl Write) -> io::Result<()> {
    out.write_all(&[0; 2 * BLOCK])
}

/// Counts the bytes written.
pub(crate) struct CountingWriter<W> {
    pub out: W,
    pub written: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.written += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
