//! Reads and verifies snapshot archives. Members may come in any order, checksums are verified at
//! the end, and trailing data is an error (`spec/snapshot.md` 1).

use super::tar::{Gunzip, TarReader};
use super::write::hex;
use super::{ArchiveError, Meta, Sha256};
use std::io::{self, Read, Write};
use tribune_telemetry::limits;

/// Maximum size in bytes of `meta.json` and `SHA256SUMS`. Real ones have a few hundred.
const SMALL_MEMBER_MAX: u64 = 1 << 20;

/// Decompression bomb limit. Any archive may expand to 1 GiB; beyond that the ratio must stay below
/// 200. Zeros compress about 1000:1, real states 3:1 to 20:1.
const DECOMPRESSION_LIMIT: DecompressionLimit = DecompressionLimit { min_bytes: 1 << 30, max_ratio: 200 };

/// A decompression limit. The output may grow to `min_bytes` or to `max_ratio` times the compressed
/// size, whichever is larger.
#[derive(Clone, Copy)]
pub(super) struct DecompressionLimit {
    pub min_bytes: u64,
    pub max_ratio: u64,
}

/// The metadata, checksums and sizes collected so far.
#[derive(Default)]
struct Contents {
    meta: Meta,
    meta_sum: Sha256,
    state_sum: Sha256,
    state_size: u64,
    sums: Vec<u8>,
}

/// The reader's position after skipping the small members.
enum Step {
    /// At the beginning of `state.bin`.
    State,
    /// After the last member.
    End,
}

/// An archive that is being read.
struct Members<R: Read> {
    tar: TarReader<Gunzip<R>>,
    contents: Contents,
    bounds: DecompressionLimit,
    /// Whether to verify the members' SHA-256 checksums in addition to the gzip CRC.
    verifies_sha256: bool,
}

fn content_error(message: String) -> ArchiveError {
    ArchiveError::Content(message)
}

impl<R: Read> Members<R> {
    fn open(archive: R, bounds: DecompressionLimit) -> Result<Members<R>, ArchiveError> {
        let gunzip = Gunzip::new(archive).map_err(ArchiveError::Decompress)?;
        Ok(Members { tar: TarReader::new(gunzip), contents: Contents::default(), bounds, verifies_sha256: true })
    }

    /// Reads small members until the state or the end.
    fn step(&mut self) -> Result<Step, ArchiveError> {
        while let Some(member) =
            self.tar.next().map_err(|error| content_error(format!("failed reading snapshot: {error}")))?
        {
            match member.name.as_str() {
                "meta.json" => {
                    let json = self.read_small_member("failed to read snapshot metadata")?;
                    self.contents.meta_sum.update(&json);
                    self.contents.meta = serde_json::from_slice(&json)
                        .map_err(|error| content_error(format!("failed to decode snapshot metadata: {error}")))?;
                }
                "state.bin" => return Ok(Step::State),
                "SHA256SUMS" => {
                    let what = "failed to read snapshot hashes";
                    let sums = self.read_small_member(what)?;
                    if (self.contents.sums.len() + sums.len()) as u64 > SMALL_MEMBER_MAX {
                        return Err(too_long(what));
                    }
                    self.contents.sums.extend_from_slice(&sums);
                }
                other => return Err(content_error(format!("unexpected file {other:?} in snapshot"))),
            }
        }
        Ok(Step::End)
    }

    fn read_small_member(&mut self, what: &str) -> Result<Vec<u8>, ArchiveError> {
        let mut bytes = Vec::new();
        let read = (&mut self.tar).take(SMALL_MEMBER_MAX + 1).read_to_end(&mut bytes);
        read.map_err(|error| content_error(format!("{what}: {error}")))?;
        match bytes.len() as u64 > SMALL_MEMBER_MAX {
            true => Err(too_long(what)),
            false => Ok(bytes),
        }
    }

    /// Reads the next bytes of the state. Returns 0 at its end.
    fn read_state(&mut self, into: &mut [u8]) -> Result<usize, ArchiveError> {
        let read = self
            .tar
            .read(into)
            .map_err(|error| content_error(format!("failed to read or write snapshot data: {error}")))?;
        if self.verifies_sha256 {
            self.contents.state_sum.update(&into[..read]);
        }
        self.contents.state_size += read as u64;
        let DecompressionLimit { min_bytes, max_ratio } = self.bounds;
        let packed = self.tar.get_mut().compressed_bytes();
        if self.contents.state_size > min_bytes && self.contents.state_size / max_ratio > packed {
            limits::SNAPSHOT_SIZE.exceeded();
            return Err(content_error(format!(
                "failed to read or write snapshot data: {packed} bytes of the archive unpack to more than {} bytes",
                self.contents.state_size
            )));
        }
        Ok(read)
    }

    /// Verifies the checksums, trailer, version and size after the last member.
    fn finish(mut self) -> Result<Meta, ArchiveError> {
        if self.verifies_sha256 {
            check_sums(&self.contents)
                .map_err(|message| content_error(format!("failed checking integrity of snapshot: {message}")))?;
        }
        let rest =
            io::copy(self.tar.get_mut(), &mut io::sink()).map_err(|error| ArchiveError::Trailer(error.to_string()))?;
        if rest > 0 {
            return Err(ArchiveError::Trailer(format!("{rest} unread uncompressed bytes remain")));
        }
        let meta = self.contents.meta;
        if meta.version > 1 {
            return Err(ArchiveError::Version(meta.version));
        }
        if meta.size != self.contents.state_size {
            return Err(ArchiveError::Size { found: self.contents.state_size, expected: meta.size });
        }
        Ok(meta)
    }
}

fn too_long(what: &str) -> ArchiveError {
    limits::SNAPSHOT_MEMBER.exceeded();
    content_error(format!("{what}: longer than {SMALL_MEMBER_MAX} bytes"))
}

fn check_sums(contents: &Contents) -> Result<(), String> {
    let digests = [
        ("meta.json", hex(&contents.meta_sum.clone().finish())),
        ("state.bin", hex(&contents.state_sum.clone().finish())),
    ];
    let mut listed = [false; 2];
    for line in String::from_utf8_lossy(&contents.sums).lines().filter(|line| !line.trim().is_empty()) {
        let mut fields = line.split_whitespace();
        let (Some(sum), Some(name)) = (fields.next(), fields.next()) else {
            return Err(format!("failed to parse line {line:?}"));
        };
        let Some(at) = digests.iter().position(|(member, _)| *member == name) else {
            return Err(format!("list missing hash for {name:?}"));
        };
        if digests[at].1 != sum {
            return Err(format!("hash check failed for {name:?}"));
        }
        listed[at] = true;
    }
    match listed.iter().position(|listed| !listed) {
        Some(at) => Err(format!("file missing for {:?}", digests[at].0)),
        None => Ok(()),
    }
}

/// Reads a whole archive, writes `state.bin` to `state`, and verifies everything.
pub fn read(archive: impl Read, state: impl Write) -> Result<Meta, ArchiveError> {
    read_with_limit(archive, state, DECOMPRESSION_LIMIT)
}

/// Like [`read`], but with a custom decompression limit.
pub(super) fn read_with_limit(
    archive: impl Read,
    mut state: impl Write,
    bounds: DecompressionLimit,
) -> Result<Meta, ArchiveError> {
    let mut members = Members::open(archive, bounds)?;
    let mut buffer = vec![0; 64 << 10];
    while let Step::State = members.step()? {
        loop {
            let read = members.read_state(&mut buffer)?;
            if read == 0 {
                break;
            }
            state
                .write_all(&buffer[..read])
                .map_err(|error| content_error(format!("failed to read or write snapshot data: {error}")))?;
        }
    }
    members.finish()
}

/// Reads a whole archive and verifies everything.
pub fn verify(archive: impl Read) -> Result<Meta, ArchiveError> {
    read(archive, io::sink())
}

/// Streams the `state.bin` of an archive. It returns an error instead of EOF if the archive is
/// invalid, so a state that was read to the end is verified.
pub struct State<R: Read> {
    members: Option<Members<R>>,
    meta: Meta,
}

impl<R: Read> State<R> {
    /// Opens an archive and advances to `state.bin`.
    pub fn open(archive: R) -> Result<State<R>, ArchiveError> {
        State::begin(Members::open(archive, DECOMPRESSION_LIMIT)?)
    }

    /// Like [`State::open`], for an archive that this server wrote or already verified. It skips
    /// SHA-256, because gzip's CRC-32 detects disk corruption in a tenth of the time.
    pub fn open_trusted(archive: R) -> Result<State<R>, ArchiveError> {
        State::begin(Members { verifies_sha256: false, ..Members::open(archive, DECOMPRESSION_LIMIT)? })
    }

    fn begin(mut members: Members<R>) -> Result<State<R>, ArchiveError> {
        match members.step()? {
            Step::State => Ok(State { meta: members.contents.meta.clone(), members: Some(members) }),
            Step::End => {
                members.finish()?;
                Err(content_error("failed checking integrity of snapshot: file missing for \"state.bin\"".into()))
            }
        }
    }

    /// Returns the metadata. It is valid if it preceded the state (as in every archive that Tribune
    /// writes) or the state was read to the end.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }
}

impl<R: Read> Read for State<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(members) = &mut self.members else { return Ok(0) };
        if into.is_empty() {
            return Ok(0);
        }
        let read = members.read_state(into)?;
        if read > 0 {
            return Ok(read);
        }
        let mut members = self.members.take().expect("just seen");
        match members.step()? {
            Step::State => Err(content_error("failed reading snapshot: second state.bin".into()).into()),
            Step::End => {
                self.meta = members.finish()?;
                Ok(0)
            }
        }
    }
}
