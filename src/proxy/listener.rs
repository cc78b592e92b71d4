//! Listening sockets and their accept loops. A socket stays open when its rules or routes change.

use crate::connection::{Downstream, proxy_passthrough, receive};
use crate::connection_limit::ConnectionLimiter;
use crate::dial::tune;
use crate::names::HostMap;
use crate::policy::{ListenerState, Phase, Policy};
use crate::proxy::Shared;
use crate::stream::Raw;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tribune_mesh::proxy_state::Bind;
use tribune_telemetry::limits;

/// Backoff after a failure to bind or accept.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Default limit for concurrent connections.
const DEFAULT_MAX_CONNECTIONS: usize = 10_000;

/// An open socket.
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// The bound address of a listener. The outer `Option` is `None` until binding succeeds.
pub type Bound = Option<Option<SocketAddr>>;

/// A listener that runs until this is dropped.
pub struct Listener {
    state: watch::Sender<ListenerState>,
    /// Address that the listener is bound to.
    pub bound: watch::Receiver<Bound>,
}

/// The listeners that have no socket, indexed by destination IP, SNI name or port.
#[derive(Default)]
pub struct VirtualListeners {
    listeners: HashMap<IpAddr, watch::Receiver<ListenerState>>,
    /// Listeners selected by SNI.
    pub by_name: HostMap<Option<watch::Receiver<ListenerState>>>,
    /// Listeners selected by the original destination port of a redirected inbound connection.
    ports: HashMap<u16, watch::Receiver<ListenerState>>,
    /// Whether connections to other addresses are forwarded to their original destination.
    passthrough: bool,
}

impl VirtualListeners {
    /// Indexes the listeners that have no socket.
    pub fn new<'a>(passthrough: bool, all: impl Iterator<Item = &'a Listener>) -> VirtualListeners {
        let mut index = VirtualListeners { passthrough, ..VirtualListeners::default() };
        for listener in all {
            let subscribe = || listener.state.subscribe();
            match &listener.policy().config.bind {
                Bind::Redirected(addresses) => {
                    index.listeners.extend(addresses.iter().map(|address| (*address, subscribe())));
                }
                Bind::Sni(names) => names.iter().for_each(|name| *index.by_name.entry(name) = Some(subscribe())),
                Bind::Port(port) => drop(index.ports.insert(*port, subscribe())),
                Bind::Tcp(_) | Bind::Unix(..) => {}
            }
        }
        index
    }

    /// Returns the listener for a redirected connection with this original destination.
    fn find(&self, is_outbound: bool, to: SocketAddr) -> Option<&watch::Receiver<ListenerState>> {
        if is_outbound { self.listeners.get(&to.ip()) } else { self.ports.get(&to.port()) }
    }
}

impl Listener {
    /// Binds a socket, retrying until it succeeds, and serves its connections. `alive` is dropped
    /// when the last connection ends. `is_outbound` marks the transparent proxy's outbound
    /// listener.
    pub fn start(shared: Arc<Shared>, policy: Policy, alive: mpsc::Sender<()>, is_outbound: bool) -> Listener {
        let has_socket = matches!(policy.config.bind, Bind::Tcp(_) | Bind::Unix(..));
        let (state_tx, receiver) = watch::channel(ListenerState { phase: Phase::Open, policy: Arc::new(policy) });
        let (sender, bound) = watch::channel((!has_socket).then_some(None));
        if has_socket {
            tokio::spawn(run(shared, receiver, sender, alive, is_outbound));
        }
        Listener { state: state_tx, bound }
    }

    /// Returns the current policy.
    pub fn policy(&self) -> Arc<Policy> {
        self.state.borrow().policy.clone()
    }

    /// Reloads changed certificate files.
    pub fn refresh(&self) {
        if let Some(Ok(terminator)) = &self.policy().terminator {
            terminator.refresh();
        }
    }

    /// Replaces the policy, including for open connections.
    pub fn set_policy(&self, policy: Policy) {
        self.state.send_modify(|state| state.policy = Arc::new(policy));
    }

    /// Advances the listener to a later shutdown phase.
    pub fn advance_to(&self, phase: Phase) {
        self.state.send_if_modified(|state| {
            let changes = state.phase < phase;
            state.phase = state.phase.max(phase);
            changes
        });
    }
}

async fn run(
    shared: Arc<Shared>,
    mut state: watch::Receiver<ListenerState>,
    bound: watch::Sender<Bound>,
    alive: mpsc::Sender<()>,
    is_outbound: bool,
) {
    let config = state.borrow().policy.config.clone();
    let is_over = |state: &ListenerState| state.phase != Phase::Open;
    let mut logged = false;
    let socket = loop {
        match bind(&config.bind) {
            Ok(socket) => break socket,
            Err(error) if !logged => {
                let (proxy, listener) = (&*shared.name, &*config.name);
                let address = match &config.bind {
                    Bind::Tcp(address) => address.to_string(),
                    Bind::Unix(path, _) => path.display().to_string(),
                    Bind::Redirected(_) | Bind::Sni(_) | Bind::Port(_) => String::new(),
                };
                tracing::error!(target: "proxy", proxy, listener, address, %error, "failed to bind listener, retrying");
                logged = true;
            }
            Err(_) => {}
        }
        tokio::select! {
            _ = state.wait_for(is_over) => return,
            () = sleep(RETRY_BACKOFF) => {}
        }
    };
    let address = match &socket {
        Socket::Tcp(listener) => listener.local_addr().ok(),
        Socket::Unix(_) => None,
    };
    bound.send_replace(Some(address));
    let limiter = Arc::new(ConnectionLimiter::default());
    let mut phase_rx = state.clone();
    loop {
        let accepted = tokio::select! {
            _ = phase_rx.wait_for(is_over) => break,
            accepted = accept(&socket) => accepted,
        };
        let (raw, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Most likely out of file descriptors. Closing connections will free some.
                let (proxy, listener) = (&*shared.name, &*config.name);
                tracing::warn!(target: "proxy", proxy, listener, %error, "accept failed");
                sleep(RETRY_BACKOFF).await;
                continue;
            }
        };
        let policy = state.borrow().policy.clone();
        let max_connections =
            if policy.config.max_connections == 0 { DEFAULT_MAX_CONNECTIONS } else { policy.config.max_connections };
        let Some(permit) = limiter.try_acquire(from, max_connections) else {
            limits::PROXY_CONNECTIONS.exceeded();
            continue;
        };
        let name = from.map_or_else(|| "unix socket".to_owned(), |address| address.to_string());
        let virtual_listeners = shared.virtual_listeners.load();
        let original_dst = if is_outbound || !virtual_listeners.ports.is_empty() { raw.original_dst() } else { None };
        let virtual_listener = original_dst.and_then(|to| virtual_listeners.find(is_outbound, to));
        if is_outbound && virtual_listener.is_none() && (original_dst.is_none() || !virtual_listeners.passthrough) {
            tracing::debug!(target: "proxy", proxy = &*shared.name, from = name, "closing outbound connection without a matching original destination");
            continue;
        }
        let state = virtual_listener.unwrap_or(&state);
        let downstream = Downstream {
            shared: shared.clone(),
            listener: state.borrow().policy.config.name.as_str().into(),
            state: state.clone(),
            address: from,
            caller: None,
            name: name.into(),
            _alive: alive.clone(),
        };
        let limiter = limiter.clone();
        let passthrough = original_dst.filter(|_| is_outbound && virtual_listener.is_none());
        tokio::spawn(async move {
            match passthrough {
                Some(to) => proxy_passthrough(downstream, raw, to).await,
                None => receive(downstream, raw, &limiter).await,
            }
            drop(permit);
        });
    }
    if let Bind::Unix(path, _) = &config.bind {
        let _ = remove_socket(path);
    }
}

async fn accept(socket: &Socket) -> io::Result<(Raw, Option<IpAddr>)> {
    match socket {
        Socket::Tcp(listener) => {
            let (stream, from) = listener.accept().await?;
            tune(&stream);
            Ok((Raw::Tcp(stream, Vec::new()), Some(from.ip().to_canonical())))
        }
        Socket::Unix(listener) => listener.accept().await.map(|(stream, _)| (Raw::Unix(stream), None)),
    }
}

/// Size of the accept queue.
const BACKLOG: u32 = 1024;

fn bind(target: &Bind) -> io::Result<Socket> {
    match target {
        Bind::Tcp(address) => {
            let socket = match address {
                SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4(),
                SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6(),
            }?;
            socket.set_reuseaddr(true)?;
            socket.bind(*address)?;
            socket.listen(BACKLOG).map(Socket::Tcp)
        }
        Bind::Unix(path, mode) => bind_unix(path, *mode).map(Socket::Unix),
        Bind::Redirected(_) | Bind::Sni(_) | Bind::Port(_) => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Removes a file only if it is a socket. The path comes from a service registration, so it could
/// name any file of this user.
fn remove_socket(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if !metadata.file_type().is_socket() => Err(io::ErrorKind::AlreadyExists.into()),
        Ok(_) => std::fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Binds a Unix socket. A stale socket file is replaced, but one that accepts connections is not.
fn bind_unix(path: &Path, mode: u32) -> io::Result<UnixListener> {
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    remove_socket(path)?;
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bind_unix_replaces_only_stale_sockets() {
        let dir = tempfile::tempdir().expect("a directory");
        let (file, socket) = (dir.path().join("precious"), dir.path().join("socket"));
        std::fs::write(&file, "precious").expect("a file");
        let error = bind_unix(&file, 0o600).expect_err("there is a file").kind();
        assert_eq!(error, io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read_to_string(&file).expect("still there"), "precious");
        drop(bind_unix(&socket, 0o600).expect("a socket"));
        drop(bind_unix(&socket, 0o600).expect("the same again"));
    }
}
