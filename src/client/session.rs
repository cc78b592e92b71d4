//! Sessions that are renewed in the background for as long as their handle lives.

use super::{Body, Client, Params, Path, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribune_types::GoDuration;

/// Delay after a failed renewal.
const RENEW_RETRY: Duration = Duration::from_secs(1);
/// Timeout of a renewal request. A frozen agent accepts requests but never responds.
const RENEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum sleep between clock checks, since the clock jumps when the machine resumes from suspend.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the time since boot, including suspend, because the servers keep running meanwhile.
fn now() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = nix::time::ClockId::CLOCK_BOOTTIME;
    // On macOS, this clock keeps running during sleep, unlike the one behind `Instant`.
    #[cfg(not(target_os = "linux"))]
    let clock = nix::time::ClockId::CLOCK_MONOTONIC;
    nix::time::clock_gettime(clock).map(Duration::from).unwrap_or_default()
}

/// Options for a new session.
#[derive(Clone, Debug, Default)]
pub struct SessionOptions {
    /// Human-readable name.
    pub name: String,
    /// Time to live, which also sets the default renewal interval.
    pub ttl: Duration,
    /// Delete held keys when the session ends, instead of releasing them.
    pub delete: bool,
    /// Node to create the session on instead of the agent's. Such a session has no checks.
    pub node: Option<String>,
}

/// A session owned by this process. Dropping it stops renewal; [`Session::end`] also destroys it.
#[derive(Debug)]
pub struct Session {
    client: Client,
    id: String,
    renewal: JoinHandle<()>,
    /// Earliest possible expiry on the [`now`] clock: the send time of the last confirmed renewal
    /// plus the TTL.
    valid_until: watch::Receiver<Duration>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Renewed {
    #[serde(rename = "TTL")]
    ttl: String,
}

impl Session {
    /// Creates a session and renews it every `renew_interval`, which defaults to half the TTL.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn create(
        client: &Client,
        options: &SessionOptions,
        renew_interval: Option<Duration>,
    ) -> Result<Session> {
        let behavior = if options.delete { "delete" } else { "release" };
        let ttl = GoDuration::from(options.ttl).to_string();
        let mut body = json!({ "Name": options.name, "TTL": ttl, "Behavior": behavior });
        if let Some(node) = &options.node {
            body["Node"] = json!(node);
            body["Checks"] = Value::Array(Vec::new());
        }
        let sent = now();
        let response = client.put("/v1/session/create", Params::new(), Some(Body::json(&body))).await?;
        let id =
            serde_json::from_slice::<Created>(&response).map_err(|error| super::Error::Other(error.to_string()))?.id;
        let (confirmed, valid_until) = watch::channel(sent + options.ttl);
        let renewal = tokio::spawn(renew(client.clone(), id.clone(), options.ttl, renew_interval, confirmed));
        Ok(Session { client: client.clone(), id, renewal, valid_until })
    }

    /// Returns the session ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns how long the session is guaranteed to live, even if the agent fails.
    pub fn time_remaining(&self) -> Duration {
        self.valid_until.borrow().saturating_sub(now())
    }

    /// Completes when the guaranteed lifetime drops to `margin`.
    pub async fn wait_until_expiring(&self, margin: Duration) {
        while let Some(excess) = self.time_remaining().checked_sub(margin).filter(|excess| !excess.is_zero()) {
            tokio::time::sleep(excess.min(POLL_INTERVAL)).await;
        }
    }

    /// Stops renewal and destroys the session.
    ///
    /// # Errors
    /// Returns an error if the request fails. The session then expires with its TTL.
    pub async fn end(self) -> Result<()> {
        self.renewal.abort();
        let path = Path::from("/v1/session/destroy").part(&self.id);
        self.client.put(path, Params::new(), None).await.map(drop)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

/// Renews until the session is gone or could not be renewed within its time to live.
async fn renew(
    client: Client,
    id: String,
    mut ttl: Duration,
    renew_interval: Option<Duration>,
    confirmed: watch::Sender<Duration>,
) {
    let path = Path::from("/v1/session/renew").part(&id);
    let mut delay = renew_interval.unwrap_or(ttl / 2);
    while now() <= *confirmed.borrow() {
        tokio::time::sleep(delay).await;
        let sent = now();
        let request = client.put(path.clone(), Params::new(), None);
        match tokio::time::timeout(RENEW_TIMEOUT, request).await {
            Ok(Ok(response)) => {
                // The server may have set another time to live.
                let rows: Vec<Renewed> = serde_json::from_slice(&response).unwrap_or_default();
                let server_ttl = rows.first().and_then(|row| row.ttl.parse::<GoDuration>().ok());
                ttl = server_ttl.map_or(ttl, GoDuration::to_std);
                delay = renew_interval.unwrap_or(ttl / 2);
                confirmed.send_replace(sent + ttl);
            }
            Ok(Err(error)) if error.status() == Some(404) => return,
            _ => delay = RENEW_RETRY,
        }
    }
}
