//! `-metrics-addr`: serves the proxy's metrics in Prometheus format.

use hyper::Response;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tribune_telemetry::metrics;

/// Maximum number of concurrent scrapes.
const MAX_CONNECTIONS: usize = 16;

/// Time limit for one scrape.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of a request head.
const MAX_HEAD_BYTES: usize = 8 << 10;

/// Starts metrics collection and binds the listener.
///
/// # Errors
/// Returns an error if the address cannot be bound.
pub async fn open(address: &str) -> io::Result<TcpListener> {
    metrics::start(metrics::Settings { disable_hostname: true, ..metrics::Settings::default() });
    TcpListener::bind(if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.to_owned() }).await
}

/// Serves the metrics on every path, without authentication.
pub async fn serve(listener: TcpListener) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(async move {
                let _ = timeout(REQUEST_TIMEOUT, serve_scrape(stream)).await;
                drop(permit);
            })),
            // Most likely out of file descriptors.
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn serve_scrape(stream: TcpStream) -> hyper::Result<()> {
    let metrics = service_fn(async |_| {
        let text = metrics::prometheus_text().unwrap_or_default();
        Response::builder().header(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8").body(text)
    });
    let mut server = http1::Builder::new();
    server.max_buf_size(MAX_HEAD_BYTES).keep_alive(false).serve_connection(TokioIo::new(stream), metrics).await
}
