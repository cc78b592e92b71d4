//! TCP and UDP sockets with the methods of tokio's, backed by the operating system or by the
//! installed [`Simulator`](crate::Simulator).

use crate::simulator;
use futures::future::BoxFuture;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1024;
/// Receive buffer requested for a UDP socket, in bytes; halved until the system accepts it.
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;

/// A simulated network, as seen by the host that is running.
pub trait Network {
    /// Listens for connections on `address`.
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Connects to `address`.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Opens a datagram socket on `address`.
    fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn Datagrams>>;
}

/// A simulated connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// A simulated listener; the methods are those of [`TcpListener`].
pub trait Listener: Send + Sync {
    /// Waits for a connection and returns it with the peer's address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>>;

    /// Returns the bound address.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A simulated datagram socket, which is always writable; the methods are those of [`UdpSocket`].
pub trait Datagrams: Send + Sync {
    /// Waits until a datagram may be available.
    fn readable(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Receives a datagram, or fails with [`ErrorKind::WouldBlock`].
    fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Sends a datagram.
    fn try_send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize>;
}

enum Backend<Os, Simulated: ?Sized> {
    Os(Os),
    Simulated(Box<Simulated>),
}

/// Creates a non-blocking socket for `address`. The unspecified IPv6 address also accepts IPv4.
fn socket(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}

/// Resolves `host:port` to socket addresses. A simulation accepts only IP addresses.
///
/// # Errors
/// Returns an error if the name is unknown or the port is missing.
pub async fn lookup_host(host: &str) -> io::Result<Vec<SocketAddr>> {
    if simulator().is_some() {
        return host.parse().map(|address| vec![address]).map_err(io::Error::other);
    }
    Ok(tokio::net::lookup_host(host).await?.collect())
}

/// A TCP listener.
pub struct TcpListener(Backend<tokio::net::TcpListener, dyn Listener>);

impl TcpListener {
    /// Listens on `address`; port 0 selects a free port.
    ///
    /// # Errors
    /// Returns an error if the address is in use or does not belong to this host.
    pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
        if let Some(simulator) = simulator() {
            return Ok(TcpListener(Backend::Simulated(simulator.listen(address)?)));
        }
        let socket = socket(address, Type::STREAM, Protocol::TCP)?;
        // Connections of the previous process may still be in TIME_WAIT.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(TcpListener(Backend::Os(tokio::net::TcpListener::from_std(socket.into())?)))
    }

    /// Waits for a connection and returns it with the peer's address. Cancel safe.
    ///
    /// # Errors
    /// Fails if, for example, file descriptors run out. The listener remains usable.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match &self.0 {
            Backend::Os(listener) => listener.accept().await.map(|(stream, from)| (stream.into(), from)),
            Backend::Simulated(listener) => {
                listener.accept().await.map(|(stream, from)| (TcpStream(Backend::Simulated(stream)), from))
            }
        }
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Backend::Os(listener) => listener.local_addr(),
            Backend::Simulated(listener) => listener.local_addr(),
        }
    }
}

/// A TCP connection.
pub struct TcpStream(Backend<tokio::net::TcpStream, dyn Stream>);

impl From<tokio::net::TcpStream> for TcpStream {
    fn from(stream: tokio::net::TcpStream) -> TcpStream {
        TcpStream(Backend::Os(stream))
    }
}

impl TcpStream {
    /// Connects to `to`, from the address `source` if one is given.
    ///
    /// # Errors
    /// Returns an error if the source address cannot be bound, or the peer is unreachable or
    /// rejects the connection.
    pub async fn connect(to: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
        let simulated = simulator().map(|simulator| simulator.connect(to));
        if let Some(connecting) = simulated {
            return Ok(TcpStream(Backend::Simulated(connecting.await?)));
        }
        let socket = if to.is_ipv4() { tokio::net::TcpSocket::new_v4()? } else { tokio::net::TcpSocket::new_v6()? };
        if let Some(source) = source {
            socket.bind(SocketAddr::new(source, 0))?;
        }
        Ok(socket.connect(to).await?.into())
    }

    /// Connects to the first address of `host:port` that accepts the connection.
    ///
    /// # Errors
    /// Returns the lookup error, or the error of the last address tried.
    pub async fn connect_host(host: &str) -> io::Result<TcpStream> {
        let mut last = io::Error::new(ErrorKind::InvalidInput, "could not resolve to any address");
        for address in lookup_host(host).await? {
            match TcpStream::connect(address, None).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Sets `TCP_NODELAY`.
    ///
    /// # Errors
    /// Returns an error if the connection is already closed.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        match &self.0 {
            Backend::Os(stream) => stream.set_nodelay(nodelay),
            Backend::Simulated(_) => Ok(()),
        }
    }

    /// Sends a keepalive probe after each `interval` of silence.
    ///
    /// # Errors
    /// Returns an error if the connection is already closed.
    pub fn set_keepalive(&self, interval: Duration) -> io::Result<()> {
        match &self.0 {
            Backend::Os(stream) => SockRef::from(stream)
                .set_tcp_keepalive(&TcpKeepalive::new().with_time(interval).with_interval(interval)),
            Backend::Simulated(_) => Ok(()),
        }
    }

    fn stream(&mut self) -> Pin<&mut dyn Stream> {
        match &mut self.0 {
            Backend::Os(stream) => Pin::new(stream),
            Backend::Simulated(stream) => Pin::new(&mut **stream),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream().poll_read(cx, buffer)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().stream().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().stream().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        matches!(self.0, Backend::Os(_))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream().poll_shutdown(cx)
    }
}

/// A UDP socket.
pub struct UdpSocket(Backend<tokio::net::UdpSocket, dyn Datagrams>);

impl UdpSocket {
    /// Opens a socket on `address`, with a receive buffer of up to 2 MiB.
    ///
    /// # Errors
    /// Returns an error if the address is in use or does not belong to this host.
    pub fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
        if let Some(simulator) = simulator() {
            return Ok(UdpSocket(Backend::Simulated(simulator.bind(address)?)));
        }
        let socket = socket(address, Type::DGRAM, Protocol::UDP)?;
        let mut size = RECEIVE_BUFFER_BYTES;
        while size > 0 && socket.set_recv_buffer_size(size).is_err() {
            size /= 2;
        }
        socket.bind(&address.into())?;
        Ok(UdpSocket(Backend::Os(tokio::net::UdpSocket::from_std(socket.into())?)))
    }

    /// Waits until [`UdpSocket::try_recv_from`] may succeed. Cancel safe.
    ///
    /// # Errors
    /// Returns an error if the runtime is shutting down.
    pub async fn readable(&self) -> io::Result<()> {
        match &self.0 {
            Backend::Os(socket) => socket.readable().await,
            Backend::Simulated(socket) => socket.readable().await,
        }
    }

    /// Waits until [`UdpSocket::try_send_to`] may succeed. Cancel safe.
    ///
    /// # Errors
    /// Returns an error if the runtime is shutting down.
    pub async fn writable(&self) -> io::Result<()> {
        match &self.0 {
            Backend::Os(socket) => socket.writable().await,
            Backend::Simulated(_) => Ok(()),
        }
    }

    /// Receives one datagram into `buffer` and returns its length and sender.
    ///
    /// # Errors
    /// Returns [`ErrorKind::WouldBlock`] if no datagram is waiting.
    pub fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match &self.0 {
            Backend::Os(socket) => socket.try_recv_from(buffer),
            Backend::Simulated(socket) => socket.try_recv_from(buffer),
        }
    }

    /// Sends one datagram and returns its length.
    ///
    /// # Errors
    /// Returns [`ErrorKind::WouldBlock`] if the send buffer is full.
    pub fn try_send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        match &self.0 {
            Backend::Os(socket) => socket.try_send_to(datagram, to),
            Backend::Simulated(socket) => socket.try_send_to(datagram, to),
        }
    }
}
