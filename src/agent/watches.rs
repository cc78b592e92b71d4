//! Watches defined in the configuration (`spec/semantics.md` 21.3). They query this agent's own
//! HTTP listener with the CLI's watch plans and handlers, so both produce the same data.

use crate::Agent;
use serde_json::Value;
use std::collections::HashSet;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tribune_client::watch::{Handler, Output, Plan};
use tribune_client::{Client, Settings};
use tribune_config::{ListenAddr, RuntimeConfig};
use tribune_types::{Error, Result};

/// Returns a URL at which this process can reach its own listener.
fn local_url(listener: &ListenAddr, scheme: &str) -> String {
    match listener {
        ListenAddr::Unix(path) => format!("unix://{}", path.display()),
        ListenAddr::Ip(address) => {
            let ip = match address.ip() {
                IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
                IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
                ip => ip,
            };
            format!("{scheme}://{}", SocketAddr::new(ip, address.port()))
        }
    }
}

/// The agent's HTTP endpoint and the client certificate for it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Listener {
    address: String,
    client_cert: String,
    client_key: String,
}

impl Listener {
    fn from_config(config: &RuntimeConfig) -> Result<Listener> {
        if let Some(listener) = config.http_addrs.first() {
            return Ok(Listener { address: local_url(listener, "http"), ..Listener::default() });
        }
        let listener = config.https_addrs.first();
        let listener = listener.ok_or_else(|| Error::new("watch plans require an HTTP or HTTPS endpoint"))?;
        // The agent is calling itself, so present the listener's own certificate and skip
        // verification.
        let block = &config.tls.https;
        let (client_cert, client_key) = (block.cert_file.clone(), block.key_file.clone());
        Ok(Listener { address: local_url(listener, "https"), client_cert, client_key })
    }

    fn client(&self, token: &str) -> std::result::Result<Client, String> {
        let mut settings = Settings::for_address(&self.address)?;
        settings.insecure = self.address.starts_with("https:");
        settings.client_cert.clone_from(&self.client_cert);
        settings.client_key.clone_from(&self.client_key);
        token.clone_into(&mut settings.token);
        Client::new(settings)
    }
}

/// A watch definition. A watch that is unchanged by a reload keeps running.
#[derive(Clone, Debug, PartialEq)]
struct Watch {
    plan: Plan,
    handler: Handler,
    listener: Listener,
}

/// Parses the watches of a configuration.
fn parse(config: &RuntimeConfig, default_token: &str) -> Result<Vec<Watch>> {
    let watches = config.watches.iter().map(|params| {
        let mut plan = Plan::parse(params).map_err(Error::new)?;
        if plan.kind.starts_with("connect_") {
            return Err(Error::new(format!("Watch type {} is not allowed in agent config", plan.kind)));
        }
        if plan.token.is_empty() {
            default_token.clone_into(&mut plan.token);
        }
        let handler = Handler::parse(params).map_err(Error::new)?;
        Ok(Watch { plan, handler, listener: Listener::from_config(config)? })
    });
    watches.collect()
}

/// Validates the watches of a configuration.
///
/// # Errors
/// Returns an error if a watch is invalid or there is no HTTP or HTTPS listener.
pub(super) fn check(config: &RuntimeConfig) -> Result<()> {
    parse(config, "").map(drop)
}

/// A request to run a watch until the sender of `stopped` is dropped.
struct WatchRequest {
    watch: Watch,
    /// IDs of events that predate the watch and must be ignored.
    prior_event_ids: HashSet<String>,
    /// Changes when a server becomes available.
    server_up: watch::Receiver<u64>,
    stopped: oneshot::Receiver<()>,
}

/// The running watches.
#[derive(Default)]
pub(super) struct Watches {
    running: Vec<(Watch, oneshot::Sender<()>)>,
    /// The channel to the watch thread, which exits when this is dropped.
    requests: Option<mpsc::UnboundedSender<WatchRequest>>,
}

impl Watches {
    /// Starts new watches and stops removed ones, letting running handlers finish. `events` holds
    /// the IDs of the events seen so far.
    fn reconcile(
        &mut self,
        desired: Vec<Watch>,
        events: &HashSet<String>,
        server_up: &watch::Receiver<u64>,
    ) -> Result<()> {
        let mut previous = std::mem::take(&mut self.running);
        for watch in desired {
            if let Some(at) = previous.iter().position(|(old, _)| *old == watch) {
                self.running.push(previous.swap_remove(at));
                continue;
            }
            let (stop, stopped) = oneshot::channel();
            let (prior_event_ids, server_up) = (events.clone(), server_up.clone());
            let request = WatchRequest { watch: watch.clone(), prior_event_ids, server_up, stopped };
            let sent = self.thread()?.send(request);
            sent.map_err(|_| Error::new("the watch thread has exited"))?;
            self.running.push((watch, stop));
        }
        Ok(())
    }

    /// Returns the channel to the watch thread, starting it on first use. A separate thread keeps
    /// handlers from delaying requests.
    fn thread(&mut self) -> Result<&mpsc::UnboundedSender<WatchRequest>> {
        if self.requests.is_none() {
            let (requests, received) = mpsc::unbounded_channel();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            std::thread::Builder::new().name("watches".into()).spawn(move || run_all(&runtime, received))?;
            self.requests = Some(requests);
        }
        self.requests.as_ref().ok_or_else(|| Error::new("the watch thread is not running"))
    }
}

impl Agent {
    /// Replaces the running watches with those of a configuration. Unchanged ones keep running.
    ///
    /// # Errors
    /// Returns the same errors as [`check`].
    pub(super) fn apply_watches(&self, config: &RuntimeConfig) -> Result<()> {
        let watches = parse(config, &self.tokens().default())?;
        let events = self.events().list_by_name("", |_| true).1.iter().map(|event| event.id.clone()).collect();
        self.inner.watches.lock().reconcile(watches, &events, &self.inner.server_up.subscribe())
    }
}

fn run_all(runtime: &tokio::runtime::Runtime, mut requests: mpsc::UnboundedReceiver<WatchRequest>) {
    tokio::task::LocalSet::new().block_on(runtime, async {
        while let Some(request) = requests.recv().await {
            tokio::task::spawn_local(run_watch(request));
        }
    });
}

/// Runs one watch until it is stopped. After an error, it retries early if a server becomes
/// available.
async fn run_watch(request: WatchRequest) {
    let WatchRequest { watch, prior_event_ids, mut server_up, stopped } = request;
    let watch = Rc::new(watch);
    let connect = || watch.listener.client(&watch.plan.token);
    let on_update = async |index: u64, data: &Value| -> ControlFlow<Infallible> {
        let mut data = data.clone();
        if let Some(events) = data.as_array_mut().filter(|_| watch.plan.is_event()) {
            events.retain(|event| event["ID"].as_str().is_none_or(|id| !prior_event_ids.contains(id)));
            if events.is_empty() {
                return ControlFlow::Continue(());
            }
        }
        // Spawn a task so that the handler finishes even if the watch is stopped.
        let _ = tokio::task::spawn_local(handle(watch.clone(), index, data)).await;
        ControlFlow::Continue(())
    };
    let on_error = async |text: &str, delay: Duration| {
        tracing::error!(target: "agent", "{text}");
        tokio::select! {
            () = sleep(delay) => {}
            Ok(()) = server_up.changed() => {}
        }
    };
    tokio::select! {
        never = watch.plan.run(connect, on_update, on_error) => match never {},
        _ = stopped => {}
    }
}

/// Runs a handler to completion and logs its output.
async fn handle(watch: Rc<Watch>, index: u64, data: Value) {
    let kind = watch.plan.kind.as_str();
    match watch.handler.run(index, &data, Output::Tail).await {
        Ok(output) => tracing::debug!(target: "agent", watch = kind, output, "watch handler output"),
        Err(error) => tracing::error!(target: "agent", watch = kind, error, "Failed to run watch handler"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Map, json};

    fn config(watch: Value) -> RuntimeConfig {
        let params: Map<String, Value> = serde_json::from_value(watch).expect("an object");
        let http = ListenAddr::Unix("/run/x".into());
        RuntimeConfig { watches: vec![params], http_addrs: vec![http], ..RuntimeConfig::default() }
    }

    #[test]
    fn a_watch_without_a_token_uses_the_default_one() {
        let plans = parse(&config(json!({"type": "key", "key": "a", "args": ["true"]})), "default").expect("valid");
        assert_eq!(plans[0].plan.token, "default");
    }

    #[test]
    fn invalid_watches_are_rejected() {
        let cases = [
            (json!({"type": "key", "key": "a"}), "Must define a watch handler"),
            (
                json!({"type": "connect_roots", "args": ["true"]}),
                "Watch type connect_roots is not allowed in agent config",
            ),
            (json!({"type": "nodes", "args": ["true"], "handler": "true"}), "Only one watch handler allowed"),
        ];
        for (watch, expected) in cases {
            assert_eq!(parse(&config(watch), "").expect_err("not valid").message, expected);
        }
    }

    #[test]
    fn wildcard_listener_is_reached_on_loopback() {
        let listener = |text: &str| ListenAddr::Ip(text.parse().expect("an address"));
        assert_eq!(local_url(&listener("0.0.0.0:8500"), "http"), "http://127.0.0.1:8500");
        assert_eq!(local_url(&listener("[::]:8501"), "https"), "https://[::1]:8501");
        assert_eq!(local_url(&ListenAddr::Unix("/run/x".into()), "http"), "unix:///run/x");
    }
}
