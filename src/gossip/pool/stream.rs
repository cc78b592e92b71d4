//! Incoming and outgoing TCP streams of a pool (`spec/gossip.md` 2.9).

use super::driver::DriverHandle;
use super::gateway_transport::{AnyStream, GatewayTransport, TrafficKind};
use crate::serf::{Layer, Logger};
use crate::swim::{Dial, Exchange, MAX_PUSH_PULLS};
use crate::wire::{Layers, StreamMessage};
use crate::{ExchangeError, ReadError};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tribune_env::net::{TcpListener, TcpStream};
use tribune_telemetry::limits;
use tribune_types::address_slots::AddressSlots;
use tribune_types::error::os_message;

/// Maximum number of concurrent incoming streams, with headroom for pings beyond the push/pulls.
const MAX_STREAMS: usize = 2 * MAX_PUSH_PULLS;
/// Maximum number of concurrent incoming streams per source IP.
const MAX_STREAMS_PER_SOURCE: usize = 64;
/// Memory budget in bytes for all incoming streams together.
const MAX_BYTES: usize = 256 << 20;
/// Read buffer size in bytes.
const CHUNK_BYTES: usize = 16 * 1024;
/// Backoff after an accept error, which usually means that file descriptors or memory ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How long to wait for the peer to read the reply and close.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts and dials gossip streams.
#[derive(Clone)]
pub(super) struct Streams {
    pub driver_handle: DriverHandle,
    pub layers: Layers,
    pub stream_timeout: Duration,
    pub bound: SocketAddr,
    pub log: Logger,
    pub gateway_transport: Option<Arc<dyn GatewayTransport>>,
    pub budget: Arc<StreamBudget>,
}

/// Concurrency and memory limits for incoming streams.
pub(super) struct StreamBudget {
    streams: Arc<Semaphore>,
    exchanges: Semaphore,
    slots: AddressSlots,
    bytes: Arc<AtomicUsize>,
}

impl Default for StreamBudget {
    fn default() -> Self {
        StreamBudget {
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            exchanges: Semaphore::new(MAX_PUSH_PULLS),
            slots: AddressSlots::default(),
            bytes: Arc::default(),
        }
    }
}

impl Streams {
    /// Runs the accept loop.
    pub async fn serve(self, listener: TcpListener) {
        loop {
            let (stream, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    let message = os_message(&error);
                    self.log.error(Layer::Memberlist, format_args!("Error accepting TCP connection: {message}"));
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let this = self.clone();
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            tokio::spawn(async move { this.serve_stream(Box::new(stream), from, false).await });
        }
    }

    /// Serves an incoming stream if the limits allow it. `authenticated` means that the sender has
    /// proven that it belongs to the pool.
    pub async fn serve_stream(&self, stream: AnyStream, from: SocketAddr, authenticated: bool) {
        let permit = Arc::clone(&self.budget.streams).try_acquire_owned().ok();
        let Some(_permits) = permit.zip(self.budget.slots.take(from.ip(), MAX_STREAMS_PER_SOURCE)) else {
            limits::GOSSIP_STREAMS.exceeded();
            return self.log.warn(Layer::Memberlist, format_args!("Too many streams, rejecting from={from}"));
        };
        let mut reservation = ByteReservation { total: self.budget.bytes.clone(), bytes: 0 };
        // The SWIM layer has already logged any protocol error.
        if timeout(self.stream_timeout, self.handle_stream(stream, from, authenticated, &mut reservation))
            .await
            .is_err()
        {
            limits::GOSSIP_STREAM_TIME.exceeded();
        }
    }

    async fn handle_stream(
        &self,
        mut stream: AnyStream,
        from: SocketAddr,
        authenticated: bool,
        reservation: &mut ByteReservation,
    ) {
        let message = match read(&mut stream, &self.layers, Some(reservation)).await {
            Ok(message) => Ok(message),
            Err(ReadError::Message(error)) => Err(error),
            Err(error) => {
                let message = format_args!("failed to receive: {error} from={from}");
                return self.log.debug(Layer::Memberlist, message);
            }
        };
        let _guard = match &message {
            Ok(StreamMessage::PushPull(_)) => match self.budget.exchanges.try_acquire() {
                Ok(permit) => Some(permit),
                Err(_) => {
                    let message = format_args!("Too many pending push/pull requests from={from}");
                    return self.log.error(Layer::Memberlist, message);
                }
            },
            _ => None,
        };
        let Ok(outcome) =
            self.driver_handle.run(move |driver| driver.accept_stream(from, message, authenticated)).await
        else {
            return;
        };
        let replied = outcome.reply.is_some();
        if let Some(reply) = outcome.reply {
            let sealed = self.layers.seal_stream(&reply, false);
            if let Err(error) = write_and_shutdown(&mut stream, &sealed).await {
                let message = format_args!("Failed to send local state: {} from={from}", os_message(&error));
                return self.log.error(Layer::Memberlist, message);
            }
        }
        if let Some(state) = outcome.merge {
            // The SWIM layer logs a rejection. Nothing is merged if the pool is shutting down.
            let _ = self.driver_handle.run(move |driver| driver.merge(from, *state)).await;
        }
        if replied {
            linger(&mut stream).await;
        }
    }

    /// Opens a stream, runs the exchange and passes the result to the SWIM layer. The error is
    /// suitable for users.
    pub async fn dial(&self, dial: Dial) -> Result<(), ExchangeError> {
        let Dial { to, name, exchange, .. } = dial;
        let deadline = Instant::now() + self.stream_timeout;
        let reply = match timeout_at(deadline, self.connect_to_member(to, name.as_deref())).await {
            Ok(Ok(stream)) => match timeout_at(deadline, self.exchange(stream, to, &exchange)).await {
                Ok(reply) => reply,
                Err(_) => Err(ExchangeError::ReadTimeout(to)),
            },
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ExchangeError::ConnectTimeout(to)),
        };
        let reply = match reply {
            Ok(Some(message)) => Ok(message),
            Ok(None) => return Ok(()),
            Err(error) if exchange.has_reply() => Err(error),
            Err(error) => return Err(error),
        };
        self.driver_handle
            .run(move |driver| driver.stream_reply(to, &exchange, reply))
            .await
            .map_err(ExchangeError::Stopped)?
    }

    /// Returns whether the host at `at` refuses connections, which proves that no member listens
    /// there.
    pub async fn is_vacant(&self, at: SocketAddr) -> bool {
        let connected = timeout(self.stream_timeout, self.connect(at)).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Connects to a member, directly or through the gateway transport.
    async fn connect_to_member(&self, to: SocketAddr, name: Option<&str>) -> Result<AnyStream, ExchangeError> {
        if let (Some(transport), Some(name)) = (&self.gateway_transport, name)
            && transport.routes_to(name)
        {
            return transport.connect(name, TrafficKind::Stream).await.map_err(ExchangeError::Gateway);
        }
        match self.connect(to).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(source) => Err(ExchangeError::Connect { to, source }),
        }
    }

    /// Connects from the pool's bind address, which is the source address that peers allow.
    async fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let from = self.bound.ip();
        let usable =
            !from.is_unspecified() && from.is_ipv4() == to.is_ipv4() && from.is_loopback() == to.ip().is_loopback();
        TcpStream::connect(to, usable.then_some(from)).await
    }

    async fn exchange(
        &self,
        mut stream: AnyStream,
        to: SocketAddr,
        exchange: &Exchange,
    ) -> Result<Option<StreamMessage>, ExchangeError> {
        let request = {
            let exchange = exchange.clone();
            self.driver_handle
                .run(move |driver| driver.stream_request(&exchange))
                .await
                .map_err(ExchangeError::Stopped)?
        };
        let sealed = self.layers.seal_stream(&request, true);
        let written = async {
            stream.write_all(&sealed).await?;
            stream.flush().await
        };
        written.await.map_err(|source| ExchangeError::Write { to, source })?;
        if !exchange.has_reply() {
            stream.shutdown().await.map_err(|source| ExchangeError::Write { to, source })?;
            return Ok(None);
        }
        Ok(Some(read(&mut stream, &self.layers, None).await?))
    }
}

/// An incoming stream's share of the memory budget, released on drop.
struct ByteReservation {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl ByteReservation {
    fn reserve(&mut self, more: usize) -> Result<(), ReadError> {
        self.bytes += more;
        if self.total.fetch_add(more, Relaxed) + more > MAX_BYTES {
            limits::GOSSIP_STREAM_BYTES.exceeded();
            return Err(ReadError::OverBudget);
        }
        Ok(())
    }
}

impl Drop for ByteReservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// Reads one message. Incoming streams also count against the shared memory budget.
async fn read(
    stream: &mut AnyStream,
    layers: &Layers,
    mut incoming_reservation: Option<&mut ByteReservation>,
) -> Result<StreamMessage, ReadError> {
    let mut reader = layers.stream_reader(incoming_reservation.is_none());
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let len = stream.read(&mut chunk).await?;
        if len == 0 {
            return Err(ReadError::Closed);
        }
        if let Some(reservation) = &mut incoming_reservation {
            reservation.reserve(len)?;
        }
        if let Some(message) = reader.read(&chunk[..len])? {
            if let (Some(reservation), StreamMessage::PushPull(state)) = (incoming_reservation, &message) {
                // A compressed message takes more memory than the bytes received.
                reservation.reserve((state.rows_len() + state.user.len()).saturating_sub(reservation.bytes))?;
            }
            return Ok(message);
        }
    }
}

async fn write_and_shutdown(stream: &mut AnyStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.shutdown().await
}

/// Waits briefly for the peer to close. Closing with unread input would reset the connection and
/// discard the reply.
async fn linger(stream: &mut AnyStream) {
    let end = Instant::now() + LINGER_TIMEOUT;
    let mut rest = [0; 1024];
    while let Ok(Ok(1..)) = timeout_at(end, stream.read(&mut rest)).await {}
}
