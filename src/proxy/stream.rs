//! One stream type for every kind of connection: TCP or Unix, plaintext or TLS, or an upgraded HTTP
//! connection.
//!
//! An idle connection has no read buffer. It borrows one from a thread-local pool only while it has
//! unread bytes. TLS streams expose their decrypted data in place.

use crate::error::AcceptError;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustls::server::Acceptor;
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsStream;

/// Size of a pooled buffer.
const BUFFER_BYTES: usize = 32 << 10;

/// Maximum number of buffers pooled per thread.
const MAX_POOLED_BUFFERS: usize = 16;

thread_local! {
    static BUFFERS: RefCell<Vec<Box<[u8]>>> = const { RefCell::new(Vec::new()) };
}

fn take_buffer() -> Box<[u8]> {
    BUFFERS.with_borrow_mut(Vec::pop).unwrap_or_else(|| vec![0; BUFFER_BYTES].into())
}

fn return_buffer(buffer: Box<[u8]>) {
    BUFFERS.with_borrow_mut(|buffers| {
        if buffers.len() < MAX_POOLED_BUFFERS {
            buffers.push(buffer);
        }
    });
}

/// Read size for a TLS ClientHello. The whole message may be up to 64 KiB; rustls rejects longer
/// ones.
const CLIENT_HELLO_READ_BYTES: usize = 2 << 10;

/// A connected socket.
#[derive(Debug)]
pub enum Raw {
    /// A TCP socket and the bytes already read ahead from it.
    Tcp(TcpStream, Vec<u8>),
    /// A Unix socket.
    Unix(UnixStream),
}

impl Raw {
    /// Returns the original destination (`SO_ORIGINAL_DST`), or `None` if the connection was not
    /// redirected.
    #[cfg(target_os = "linux")]
    pub fn original_dst(&self) -> Option<SocketAddr> {
        let Raw::Tcp(stream, _) = self else { return None };
        let local_addr = stream.local_addr().ok()?;
        let socket = socket2::SockRef::from(stream);
        let original = if local_addr.is_ipv4() { socket.original_dst_v4() } else { socket.original_dst_v6() };
        original.ok()?.as_socket().filter(|original| *original != local_addr)
    }

    /// Returns `None`, because transparent proxying needs Linux's netfilter.
    #[cfg(not(target_os = "linux"))]
    pub fn original_dst(&self) -> Option<SocketAddr> {
        None
    }

    /// Reads the TLS ClientHello and returns its SNI in lowercase, or an empty string if it has
    /// none. The bytes remain available to later reads.
    ///
    /// # Errors
    /// Returns an error if the stream does not start with a complete ClientHello.
    pub async fn server_name(&mut self) -> Result<String, AcceptError> {
        let Raw::Tcp(stream, ahead) = self else { return Err(AcceptError::SniOnUnixSocket) };
        let mut hello = Acceptor::default();
        loop {
            let previous_len = ahead.len();
            ahead.reserve(CLIENT_HELLO_READ_BYTES);
            if stream.read_buf(ahead).await? == 0 {
                return Err(AcceptError::Closed);
            }
            let mut new = &ahead[previous_len..];
            while !new.is_empty() {
                hello.read_tls(&mut new)?;
            }
            match hello.accept() {
                Ok(Some(whole)) => {
                    return Ok(whole.client_hello().server_name().unwrap_or_default().to_ascii_lowercase());
                }
                Ok(None) => {}
                Err((error, _)) => return Err(AcceptError::ClientHello(error)),
            }
        }
    }
}

/// Dispatches a call to the stream in any variant.
macro_rules! each {
    ($stream:expr, $kind:ident($($variant:ident),*), $inner:ident => $call:expr) => {
        match $stream.get_mut() {
            $($kind::$variant($inner, ..) => $call,)*
        }
    };
}

impl AsyncRead for Raw {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Raw::Tcp(_, ahead) = &mut *self
            && !ahead.is_empty()
        {
            let amount = ahead.len().min(into.remaining());
            into.put_slice(&ahead[..amount]);
            ahead.drain(..amount);
            return Poll::Ready(Ok(()));
        }
        each!(self, Raw(Tcp, Unix), inner => Pin::new(inner).poll_read(cx, into))
    }
}

impl AsyncWrite for Raw {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        each!(self, Raw(Tcp, Unix), inner => Pin::new(inner).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(self, Raw(Tcp, Unix), inner => Pin::new(inner).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, Raw(Tcp, Unix), inner => Pin::new(inner).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, Raw(Tcp, Unix), inner => Pin::new(inner).poll_shutdown(cx))
    }
}

/// A buffered stream that holds a buffer only while it has unread bytes.
#[derive(Debug)]
pub struct LazyBuffered<S> {
    inner: S,
    buffer: Option<Box<[u8]>>,
    start: usize,
    end: usize,
}

impl<S> LazyBuffered<S> {
    fn new(inner: S) -> LazyBuffered<S> {
        LazyBuffered { inner, buffer: None, start: 0, end: 0 }
    }

    fn consume(&mut self, amount: usize) {
        self.start += amount;
        if self.start >= self.end {
            self.buffer.take().into_iter().for_each(return_buffer);
        }
    }
}

impl<S: AsyncRead + Unpin> LazyBuffered<S> {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        if self.buffer.is_none() {
            let mut buffer = take_buffer();
            let mut into = ReadBuf::new(&mut buffer);
            let read = Pin::new(&mut self.inner).poll_read(cx, &mut into);
            let length = into.filled().len();
            if !matches!(read, Poll::Ready(Ok(()))) || length == 0 {
                return_buffer(buffer);
                return read.map_ok(|()| &[][..]);
            }
            (self.buffer, self.start, self.end) = (Some(buffer), 0, length);
        }
        Poll::Ready(Ok(self.buffer.as_ref().map_or(&[][..], |buffer| &buffer[self.start..self.end])))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_none() {
            return Pin::new(&mut self.inner).poll_read(cx, into);
        }
        let waiting = ready!(self.poll_fill(cx))?;
        let amount = waiting.len().min(into.remaining());
        into.put_slice(&waiting[..amount]);
        self.consume(amount);
        Poll::Ready(Ok(()))
    }
}

/// A connection, with or without TLS.
#[derive(Debug)]
pub enum Stream {
    /// A plaintext connection.
    Plain(LazyBuffered<Raw>),
    /// A TLS connection.
    Tls(Box<TlsStream<Raw>>),
    /// An upgraded HTTP connection or stream.
    Upgraded(LazyBuffered<TokioIo<Upgraded>>),
}

impl Stream {
    /// Wraps a plaintext socket.
    pub fn plain(raw: Raw) -> Stream {
        Stream::Plain(LazyBuffered::new(raw))
    }

    /// Wraps a TLS stream.
    pub fn tls(stream: TlsStream<Raw>) -> Stream {
        Stream::Tls(Box::new(stream))
    }

    /// Wraps an upgraded HTTP connection.
    pub fn upgraded(stream: Upgraded) -> Stream {
        Stream::Upgraded(LazyBuffered::new(TokioIo::new(stream)))
    }
}

impl AsyncBufRead for Stream {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        match self.get_mut() {
            Stream::Plain(inner) => inner.poll_fill(cx),
            Stream::Tls(inner) => Pin::new(&mut **inner).poll_fill_buf(cx),
            Stream::Upgraded(inner) => inner.poll_fill(cx),
        }
    }

    fn consume(self: Pin<&mut Self>, amount: usize) {
        match self.get_mut() {
            Stream::Plain(inner) => inner.consume(amount),
            Stream::Tls(inner) => Pin::new(&mut **inner).consume(amount),
            Stream::Upgraded(inner) => inner.consume(amount),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(inner) => inner.poll_read(cx, into),
            Stream::Tls(inner) => Pin::new(&mut **inner).poll_read(cx, into),
            Stream::Upgraded(inner) => inner.poll_read(cx, into),
        }
    }
}

/// Dispatches a call to the writer in any variant.
macro_rules! writing {
    ($stream:expr, $inner:ident => $call:expr) => {
        match $stream {
            Stream::Plain(buffered) => {
                let $inner = &mut buffered.inner;
                $call
            }
            Stream::Tls(tls) => {
                let $inner = &mut **tls;
                $call
            }
            Stream::Upgraded(buffered) => {
                let $inner = &mut buffered.inner;
                $call
            }
        }
    };
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        writing!(self.get_mut(), inner => Pin::new(inner).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        writing!(self.get_mut(), inner => Pin::new(inner).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Stream::Plain(_) => true,
            Stream::Tls(inner) => inner.is_write_vectored(),
            Stream::Upgraded(inner) => inner.inner.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        writing!(self.get_mut(), inner => Pin::new(inner).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        writing!(self.get_mut(), inner => Pin::new(inner).poll_shutdown(cx))
    }
}
