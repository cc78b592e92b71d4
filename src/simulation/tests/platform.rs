//! Implements `tribune-env` on top of turmoil, and hashes all traffic into a trace.

use futures::FutureExt;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{self, Handle};
use tribune_env::Simulator;
use tribune_env::net::{Datagrams, Listener, Network, Stream};

/// Wall clock at the start of a simulation, as time since 1970.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

thread_local! {
    static TRACE: RefCell<DefaultHasher> = RefCell::default();
    /// The machine that each tokio runtime belongs to; turmoil has one runtime per running host.
    static MACHINES: RefCell<HashMap<runtime::Id, usize>> = RefCell::default();
    static CONNECTIONS_OPENED: Cell<u64> = const { Cell::new(0) };
    /// During a crash, the connections that the machine has dropped, by number; see [`crash`].
    static DROPPED: RefCell<Option<BTreeMap<u64, turmoil::net::TcpStream>>> = const { RefCell::new(None) };
}

/// Returns the simulated time since the start, or zero outside a host.
pub fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Adds an event and the current time to the trace.
pub fn trace(event: impl Hash) {
    let now = elapsed();
    TRACE.with_borrow_mut(|trace| (now, event).hash(trace));
}

/// Returns the hash of the trace so far.
pub fn trace_hash() -> u64 {
    TRACE.with_borrow(DefaultHasher::finish)
}

/// Declares that the current runtime belongs to machine `number`. The process must drop the
/// returned value last.
pub fn start_process(number: usize) -> Process {
    MACHINES.with_borrow_mut(|machines| machines.insert(Handle::current().id(), number));
    Process
}

/// Closes the connections of a crashed process when dropped.
pub struct Process;

impl Drop for Process {
    fn drop(&mut self) {
        drop(DROPPED.take());
    }
}

/// Runs `drop_tasks`, and makes the connections of those tasks close in the order they were opened.
/// tokio drops the tasks of a runtime in an order that depends on other runtimes in the process.
pub fn crash(drop_tasks: impl FnOnce()) {
    DROPPED.set(Some(BTreeMap::new()));
    drop_tasks();
    drop(DROPPED.take());
}

/// Returns the number of the machine that is running.
pub fn current_machine() -> Option<usize> {
    let runtime = Handle::try_current().ok()?.id();
    MACHINES.with_borrow(|machines| machines.get(&runtime).copied())
}

/// The simulated operating system of all machines.
pub struct Platform {
    random: RefCell<StdRng>,
    /// How far each machine's wall clock is ahead, in seconds.
    clock_offsets: RefCell<HashMap<usize, i64>>,
}

impl Platform {
    pub fn new(seed: u64) -> Platform {
        Platform { random: RefCell::new(StdRng::seed_from_u64(seed)), clock_offsets: RefCell::default() }
    }

    /// Sets the wall clock of a machine `seconds` ahead of the true time, or behind if negative.
    pub fn set_clock_offset(&self, machine: usize, seconds: i64) {
        self.clock_offsets.borrow_mut().insert(machine, seconds);
    }
}

impl Simulator for Platform {
    fn now(&self) -> SystemTime {
        let offset = current_machine().and_then(|machine| self.clock_offsets.borrow().get(&machine).copied());
        let start = EPOCH.as_secs().saturating_add_signed(offset.unwrap_or(0));
        SystemTime::UNIX_EPOCH + Duration::from_secs(start) + elapsed()
    }

    fn next_u64(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }
}

/// Returns the address with its IP left open, because turmoil binds no other.
fn unspecified(address: SocketAddr) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))
}

impl Network for Platform {
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let bound = turmoil::net::TcpListener::bind(unspecified(address)).now_or_never();
        Ok(Box::new(TcpListener { listener: bound.expect("binding does not wait")?, address }))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Box::pin(async move { turmoil::net::TcpStream::connect(address).await.map(TcpStream::boxed) })
    }

    fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        let bound = turmoil::net::UdpSocket::bind(unspecified(address)).now_or_never();
        Ok(Box::new(UdpSocket(bound.expect("binding does not wait")?)))
    }
}

struct TcpListener {
    listener: turmoil::net::TcpListener,
    address: SocketAddr,
}

impl Listener for TcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async {
            let (stream, from) = self.listener.accept().await?;
            Ok((TcpStream::boxed(stream), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

struct TcpStream {
    number: u64,
    /// `None` only while this value is dropped.
    stream: Option<turmoil::net::TcpStream>,
}

impl TcpStream {
    fn boxed(stream: turmoil::net::TcpStream) -> Box<dyn Stream> {
        let number = CONNECTIONS_OPENED.replace(CONNECTIONS_OPENED.get() + 1);
        Box::new(TcpStream { number, stream: Some(stream) })
    }

    fn stream(&mut self) -> Pin<&mut turmoil::net::TcpStream> {
        Pin::new(self.stream.as_mut().expect("not dropped"))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        DROPPED.with_borrow_mut(|dropped| {
            if let Some(dropped) = dropped {
                dropped.extend(self.stream.take().map(|stream| (self.number, stream)));
            }
        });
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_read(cx, buffer)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.stream().poll_write(cx, bytes))?;
        trace(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(cx)
    }
}

struct UdpSocket(turmoil::net::UdpSocket);

impl Datagrams for UdpSocket {
    fn readable(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.0.readable())
    }

    fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.try_recv_from(buffer)
    }

    fn try_send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        trace((to, datagram));
        self.0.try_send_to(datagram, to)
    }
}
