//! Auto-encrypt and auto-config RPCs from an agent that has no certificate yet. Each call uses its
//! own connection with type byte 7 (`spec/rpc.md` 13).

use super::codec::{self, ValueReader};
use super::connections::{ConnectionSettings, Destination, dial};
use super::error::{CallError, io_message};
use super::method::Method;
use super::tls::BootstrapSecurity;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tribune_tls::Configurator;

/// Maximum size of a response body, in bytes.
const REPLY_LIMIT: usize = 4 << 20;

/// Timeout for sending the request and receiving the response.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// RPC client that a new agent uses to obtain its certificate and configuration.
pub struct BootstrapClient {
    settings: ConnectionSettings,
}

impl BootstrapClient {
    /// Creates a client with the agent's TLS configuration and an optional source address.
    pub fn new(tls: Arc<Configurator>, source: Option<IpAddr>) -> BootstrapClient {
        BootstrapClient {
            settings: ConnectionSettings {
                source,
                security: Arc::new(BootstrapSecurity::new(tls)),
                ..Default::default()
            },
        }
    }

    /// Calls a method that does not require a client certificate.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call<M: Method>(&self, to: SocketAddr, args: &M::Args) -> Result<M::Reply, CallError> {
        let mut stream = dial(&self.settings, &Destination::from(to)).await.map_err(CallError::Unreachable)?;
        let request = codec::request::<M>(1, args)?;
        let exchange = async {
            stream.write_all(&request).await?;
            stream.flush().await?;
            ValueReader::default().response(&mut stream, REPLY_LIMIT).await
        };
        let result = timeout(CALL_TIMEOUT, exchange).await.map_err(|_| CallError::Timeout)?;
        let (header, body) = result.map_err(|error| CallError::Broken(io_message(&error)))?;
        if !header.error.is_empty() {
            return Err(CallError::Remote(header.error));
        }
        codec::reply(&body)
    }
}
