//! Runs archive compression and decompression on a separate thread, because they take as long as
//! serializing and restoring the tables.

use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

/// Size in bytes of the chunks passed between the threads.
const CHUNK: usize = 64 << 10;
/// Number of chunks by which one thread may run ahead of the other.
const QUEUE: usize = 8;

/// Runs `consume` on data that a background thread reads ahead from `from`. The thread stops when
/// `consume` returns.
pub(crate) fn read_ahead<T>(from: &mut (impl Read + Send), consume: impl FnOnce(&mut dyn Read) -> T) -> T {
    let (chunks, receiver) = sync_channel(QUEUE);
    thread::scope(|scope| {
        scope.spawn(move || {
            loop {
                let mut chunk = vec![0; CHUNK];
                let read = from.read(&mut chunk).map(|read| {
                    chunk.truncate(read);
                    chunk
                });
                let is_last = read.as_ref().map_or_else(|error| error.kind() != ErrorKind::Interrupted, Vec::is_empty);
                if chunks.send(read).is_err() || is_last {
                    return;
                }
            }
        });
        consume(&mut ChunkReader { receiver, chunk: Vec::new(), used: 0, is_eof: false })
    })
}

/// Reads the chunks produced by the background thread.
struct ChunkReader {
    receiver: Receiver<io::Result<Vec<u8>>>,
    chunk: Vec<u8>,
    /// Number of bytes of `chunk` already consumed.
    used: usize,
    /// Whether EOF was reached, which an empty chunk signals.
    is_eof: bool,
}

impl Read for ChunkReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.used == self.chunk.len() && !self.is_eof {
            self.chunk = self.receiver.recv().map_err(|_| io::Error::from(ErrorKind::UnexpectedEof))??;
            (self.used, self.is_eof) = (0, self.chunk.is_empty());
        }
        let read = (&self.chunk[self.used..]).read(into)?;
        self.used += read;
        Ok(read)
    }
}

/// Runs `produce` while a background thread writes its output to `out`.
///
/// # Errors
/// Returns an error if `out` or `produce` fails. An error from `out` takes precedence.
pub(crate) fn write_behind(
    out: &mut (impl Write + Send),
    produce: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let (chunks, receiver) = sync_channel::<Vec<u8>>(QUEUE);
    thread::scope(|scope| {
        let writing = scope.spawn(move || {
            receiver.into_iter().try_for_each(|chunk| out.write_all(&chunk))?;
            out.flush()
        });
        let produced = {
            let mut writer = BufWriter::with_capacity(CHUNK, ChunkWriter(chunks));
            produce(&mut writer).and_then(|()| writer.flush())
        };
        writing.join().unwrap_or_else(|panic| resume_unwind(panic)).and(produced)
    })
}

/// Sends chunks to the background thread.
struct ChunkWriter(SyncSender<Vec<u8>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(|_| io::Error::from(ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Yields its bytes, then an error.
    struct Broken<'a>(&'a [u8]);

    impl Read for Broken<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            match self.0.read(into)? {
                0 => Err(io::Error::other("broken")),
                read => Ok(read),
            }
        }
    }

    #[test]
    fn everything_arrives_in_order_and_so_does_an_error() {
        let bytes: Vec<u8> = (0..3 * CHUNK * QUEUE).map(|at| (at / 7) as u8).collect();
        for length in [0, 1, CHUNK, bytes.len()] {
            let mut read = Vec::new();
            read_ahead(&mut &bytes[..length], |from| from.read_to_end(&mut read)).unwrap();
            assert_eq!(read, bytes[..length]);
            let mut written = Vec::new();
            write_behind(&mut written, |out| bytes[..length].chunks(1000).try_for_each(|some| out.write_all(some)))
                .unwrap();
            assert_eq!(written, bytes[..length]);
            read.clear();
            let error = read_ahead(&mut Broken(&bytes[..length]), |from| from.read_to_end(&mut read)).unwrap_err();
            assert_eq!((read.len(), error.to_string().as_str()), (length, "broken"));
        }
    }

    #[test]
    fn background_thread_stops_when_either_side_is_done() {
        assert_eq!(read_ahead(&mut io::repeat(7), |from| from.read(&mut [0; 5]).unwrap()), 5);
        let mut small = [0; 5];
        let forever = |out: &mut dyn Write| loop {
            out.write_all(&[7; 100])?;
        };
        let error = write_behind(&mut &mut small[..], forever).unwrap_err();
        assert_eq!((small, error.kind()), ([7; 5], ErrorKind::WriteZero));
    }
}
