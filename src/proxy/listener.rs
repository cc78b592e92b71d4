//! Listening sockets and their accept loops. A socket stays open when its rules or routes change.

use crate::connection::{Visit, pass_elsewhere, receive};
use crate::dial::tune;
use crate::names::Names;
use crate::places::Places;
use crate::policy::{Now, Phase, Policy};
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
const PAUSE: Duration = Duration::from_millis(100);

/// Default limit for concurrent connections.
const CONNECTIONS: usize = 10_000;

/// An open socket.
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// The bound address of a listener. The outer `Option` is `None` until binding succeeds.
pub type Bound = Option<Option<SocketAddr>>;

/// A listener that runs until this is dropped.
pub struct Listener {
    now: watch::Sender<Now>,
    /// Address that the listener is bound to.
    pub bound: watch::Receiver<Bound>,
}

/// The listeners that have no socket, indexed by destination IP, SNI name or port.
#[derive(Default)]
pub struct Redirected {
    listeners: HashMap<IpAddr, watch::Receiver<Now>>,
    /// Listeners selected by SNI.
    pub by_name: Names<Option<watch::Receiver<Now>>>,
    /// Listeners selected by the original destination port of a redirected inbound connection.
    ports: HashMap<u16, watch::Receiver<Now>>,
    /// Whether connections to other addresses are forwarded to their original destination.
    elsewhere: bool,
}

impl Redirected {
    /// Indexes the listeners that have no socket.
    pub fn new<'a>(elsewhere: bool, all: impl Iterator<Item = &'a Listener>) -> Redirected {
        let mut found = Redirected { elsewhere, ..Redirected::default() };
        for listener in all {
            let now = || listener.now.subscribe();
            match &listener.policy().config.bind {
                Bind::Redirected(addresses) => {
                    found.listeners.extend(addresses.iter().map(|address| (*address, now())));
                }
                Bind::Names(names) => names.iter().for_each(|name| *found.by_name.entry(name) = Some(now())),
                Bind::Port(port) => drop(found.ports.insert(*port, now())),
                Bind::Tcp(_) | Bind::Unix(..) => {}
            }
        }
        found
    }

    /// Returns the listener for a redirected connection with this original destination.
    fn find(&self, is_outbound: bool, to: SocketAddr) -> Option<&watch::Receiver<Now>> {
        if is_outbound { self.listeners.get(&to.ip()) } else { self.ports.get(&to.port()) }
    }
}

impl Listener {
    /// Binds a socket, retrying until it succeeds, and serves its connections. `alive` is dropped
    /// when the last connection ends. `is_outbound` marks the transparent proxy's outbound
    /// listener.
    pub fn start(shared: Arc<Shared>, policy: Policy, alive: mpsc::Sender<()>, is_outbound: bool) -> Listener {
        let has_socket = matches!(policy.config.bind, Bind::Tcp(_) | Bind::Unix(..));
        let (now, receiver) = watch::channel(Now { phase: Phase::Open, policy: Arc::new(policy) });
        let (sender, bound) = watch::channel((!has_socket).then_some(None));
        if has_socket {
            tokio::spawn(run(shared, receiver, sender, alive, is_outbound));
        }
        Listener { now, bound }
    }

    /// Returns the current policy.
    pub fn policy(&self) -> Arc<Policy> {
        self.now.borrow().policy.clone()
    }

    /// Reloads changed certificate files.
    pub fn refresh(&self) {
        if let Some(Ok(front)) = &self.policy().front {
            front.refresh();
        }
    }

    /// Replaces the policy, including for open connections.
    pub fn change(&self, policy: Policy) {
        self.now.send_modify(|now| now.policy = Arc::new(policy));
    }

    /// Advances the listener to a later shutdown phase.
    pub fn end(&self, phase: Phase) {
        self.now.send_if_modified(|now| {
            let changes = now.phase < phase;
            now.phase = now.phase.max(phase);
            changes
        });
    }
}

async fn run(
    shared: Arc<Shared>,
    mut now: watch::Receiver<Now>,
    bound: watch::Sender<Bound>,
    alive: mpsc::Sender<()>,
    is_outbound: bool,
) {
    let config = now.borrow().policy.config.clone();
    let is_over = |now: &Now| now.phase != Phase::Open;
    let mut said = false;
    let socket = loop {
        match bind(&config.bind) {
            Ok(socket) => break socket,
            Err(error) if !said => {
                let (proxy, listener) = (&*shared.name, &*config.name);
                let address = match &config.bind {
                    Bind::Tcp(address) => address.to_string(),
                    Bind::Unix(path, _) => path.display().to_string(),
                    Bind::Redirected(_) | Bind::Names(_) | Bind::Port(_) => String::new(),
                };
                tracing::error!(target: "proxy", proxy, listener, address, %error, "failed to bind listener, retrying");
                said = true;
            }
            Err(_) => {}
        }
        tokio::select! {
            _ = now.wait_for(is_over) => return,
            () = sleep(PAUSE) => {}
        }
    };
    let address = match &socket {
        Socket::Tcp(listener) => listener.local_addr().ok(),
        Socket::Unix(_) => None,
    };
    bound.send_replace(Some(address));
    let places = Arc::new(Places::default());
    let mut open = now.clone();
    loop {
        let accepted = tokio::select! {
            _ = open.wait_for(is_over) => break,
            accepted = accept(&socket) => accepted,
        };
        let (raw, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Most likely out of file descriptors. Closing connections will free some.
                let (proxy, listener) = (&*shared.name, &*config.name);
                tracing::warn!(target: "proxy", proxy, listener, %error, "accept failed");
                sleep(PAUSE).await;
                continue;
            }
        };
        let policy = now.borrow().policy.clone();
        let most = if policy.config.max_connections == 0 { CONNECTIONS } else { policy.config.max_connections };
        let Some(place) = places.take(from, most) else {
            limits::PROXY_CONNECTIONS.exceeded();
            continue;
        };
        let name = from.map_or_else(|| "unix socket".to_owned(), |address| address.to_string());
        let redirected = shared.redirected.load();
        let meant_for = if is_outbound || !redirected.ports.is_empty() { raw.meant_for() } else { None };
        let found = meant_for.and_then(|to| redirected.find(is_outbound, to));
        if is_outbound && found.is_none() && (meant_for.is_none() || !redirected.elsewhere) {
            tracing::debug!(target: "proxy", proxy = &*shared.name, from = name, "closing outbound connection without a matching original destination");
            continue;
        }
        let now = found.unwrap_or(&now);
        let visit = Visit {
            shared: shared.clone(),
            listener: now.borrow().policy.config.name.as_str().into(),
            now: now.clone(),
            address: from,
            caller: None,
            name: name.into(),
            _alive: alive.clone(),
        };
        let places = places.clone();
        let elsewhere = meant_for.filter(|_| is_outbound && found.is_none());
        tokio::spawn(async move {
            match elsewhere {
                Some(to) => pass_elsewhere(visit, raw, to).await,
                None => receive(visit, raw, &places).await,
            }
            drop(place);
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

fn bind(place: &Bind) -> io::Result<Socket> {
    match place {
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
        Bind::Redirected(_) | Bind::Names(_) | Bind::Port(_) => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Removes a file only if it is a socket. The path comes from a service registration, so it could
/// name any file of this user.
fn remove_socket(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => Err(io::ErrorKind::AlreadyExists.into()),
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
    async fn an_old_socket_makes_room_and_no_other_file_does() {
        let folder = tempfile::tempdir().expect("a directory");
        let (file, socket) = (folder.path().join("precious"), folder.path().join("socket"));
        std::fs::write(&file, "precious").expect("a file");
        let refused = bind_unix(&file, 0o600).expect_err("there is a file").kind();
        assert_eq!(refused, io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read_to_string(&file).expect("still there"), "precious");
        drop(bind_unix(&socket, 0o600).expect("a socket"));
        drop(bind_unix(&socket, 0o600).expect("the same again"));
    }
}
