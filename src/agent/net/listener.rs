//! TCP and Unix socket listeners for the agent's frontends.

use crate::net::sockets;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tribune_config::RuntimeConfig;
use tribune_config::runtime::{ListenAddr, UnixSockets};
use tribune_types::{Error, Result};

/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A bound listener.
pub enum Socket {
    /// A TCP listener.
    Tcp(TcpListener),
    /// A Unix domain socket listener.
    Unix(UnixListener),
}

/// An accepted connection.
pub enum Stream {
    /// A TCP connection and the client's address.
    Tcp(TcpStream, SocketAddr),
    /// A Unix domain socket connection.
    Unix(UnixStream),
}

impl Socket {
    /// Binds `address`, which is one of `all` addresses configured for `protocol`.
    ///
    /// # Errors
    /// Returns an error such as `listen tcp 127.0.0.1:8500: bind: address already in use`.
    pub fn bind(address: &ListenAddr, all: &[ListenAddr], unix: &UnixSockets, protocol: &str) -> Result<Socket> {
        let (network, bound) = match address {
            ListenAddr::Ip(address) => {
                let all: Vec<SocketAddr> = all.iter().filter_map(ListenAddr::ip).collect();
                ("tcp", sockets::tcp(*address, &all).map(Socket::Tcp))
            }
            ListenAddr::Unix(path) => ("unix", bind_unix(path, unix).map(Socket::Unix)),
        };
        let socket =
            bound.map_err(|error| Error::new(format!("listen {network} {address}: bind: {}", reason(&error))))?;
        let bound = match &socket {
            Socket::Tcp(listener) => listener.local_addr()?.to_string(),
            Socket::Unix(_) => address.to_string(),
        };
        tracing::info!(target: "agent", address = %bound, network, protocol, "Starting server");
        Ok(socket)
    }

    /// Accepts the next connection, retrying on errors.
    pub async fn accept(&self) -> Stream {
        loop {
            let accepted = match self {
                Socket::Tcp(listener) => listener.accept().await.map(|(stream, client)| {
                    set_socket_options(&stream);
                    Stream::Tcp(stream, sockets::canonical(client))
                }),
                Socket::Unix(listener) => listener.accept().await.map(|(stream, _)| Stream::Unix(stream)),
            };
            match accepted {
                Ok(stream) => return stream,
                Err(error) => {
                    // Probably out of file descriptors. Wait for connections to close.
                    tracing::warn!(target: "agent", %error, "accept failed");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Sets `TCP_NODELAY`, and keepalive to detect clients that vanish during a blocking query. Errors
/// are ignored.
fn set_socket_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = nix::sys::socket::setsockopt(stream, nix::sys::socket::sockopt::KeepAlive, &true);
}

/// Formats an OS error without Rust's `(os error N)` suffix.
fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "address already in use".into(),
        io::ErrorKind::AddrNotAvailable => "cannot assign requested address".into(),
        io::ErrorKind::PermissionDenied => "permission denied".into(),
        io::ErrorKind::NotFound => "no such file or directory".into(),
        _ => error.to_string(),
    }
}

/// Ownership and mode of a Unix socket.
struct SocketPermissions {
    owner: Option<u32>,
    group: Option<u32>,
    mode: Option<u32>,
}

impl SocketPermissions {
    fn from_settings(settings: &UnixSockets) -> io::Result<SocketPermissions> {
        let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidInput, what);
        let id = |what: &str, name: &str, lookup: fn(&str) -> Option<u32>| match name {
            "" => Ok(None),
            name => match lookup(name).or_else(|| name.parse().ok()) {
                Some(id) => Ok(Some(id)),
                None => Err(invalid(format!("unknown {what} {name}"))),
            },
        };
        let user = |name: &str| nix::unistd::User::from_name(name).ok().flatten().map(|user| user.uid.as_raw());
        let group = |name: &str| nix::unistd::Group::from_name(name).ok().flatten().map(|group| group.gid.as_raw());
        let mode = match settings.mode.as_str() {
            "" => None,
            mode => {
                let parsed = u32::from_str_radix(mode, 8);
                Some(parsed.map_err(|_| invalid(format!("invalid specified mode {mode}")))?)
            }
        };
        Ok(SocketPermissions {
            owner: id("user", &settings.user, user)?,
            group: id("group", &settings.group, group)?,
            mode,
        })
    }
}

/// Validates the `unix_sockets` settings if any listener uses a Unix socket.
///
/// # Errors
/// Returns an error if the user or group is unknown or the mode is invalid.
pub fn check(config: &RuntimeConfig) -> Result<()> {
    let all = [&config.http_addrs, &config.https_addrs, &config.grpc_addrs, &config.grpc_tls_addrs];
    let is_unix = |address: &ListenAddr| address.ip().is_none();
    if all.into_iter().flatten().any(is_unix) {
        SocketPermissions::from_settings(&config.unix_sockets)
            .map_err(|error| Error::new(format!("unix_sockets: {error}")))?;
    }
    Ok(())
}

fn bind_unix(path: &Path, settings: &UnixSockets) -> io::Result<UnixListener> {
    use std::os::unix::fs::PermissionsExt;
    let access = SocketPermissions::from_settings(settings)?;
    if path.exists() {
        tracing::warn!(target: "agent", path = %path.display(), "Replacing socket");
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    if access.owner.is_some() || access.group.is_some() {
        std::os::unix::fs::chown(path, access.owner, access.group)?;
    }
    if let Some(mode) = access.mode {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    }
    Ok(listener)
}
