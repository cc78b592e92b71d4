//! The CA's stored state: initialization by the first leader, lookup for signing, root rotation and
//! pruning.

use super::provider::{RootWithKey, Signer, build_root, state_id};
use super::settings::BuiltIn;
use crate::Server;
use std::sync::Arc;
use tribune_state::{Command, Outcome, WatchSet};
use tribune_types::ca::{CaConfiguration, CaOp, CaProviderState, CaRequest, CaRoot};
use tribune_types::{Error, GoDuration, Result, Timestamp};

/// The active CA configuration, root and provider state.
pub(super) struct ActiveCa {
    pub config: Arc<CaConfiguration>,
    pub root: Arc<CaRoot>,
    pub state: Arc<CaProviderState>,
}

/// Returns the active CA, including its private key.
///
/// # Errors
/// Returns an error if the CA is not initialized yet.
pub(super) fn active(server: &Server) -> Result<ActiveCa> {
    let uninitialized = || Error::new("CA is uninitialized and unable to sign certificates yet: provider is nil");
    let snapshot = server.store().snapshot();
    let config = snapshot.ca_config().ok_or_else(uninitialized)?;
    let (_, roots) = snapshot.ca_roots(&mut WatchSet::none());
    let root = roots.into_iter().find(|root| root.active).ok_or_else(uninitialized)?;
    let mut states = snapshot.ca_states().into_iter();
    let same = |state: &Arc<CaProviderState>| state.root_cert.trim_end() == root.root_cert.trim_end();
    let state = states.find(|state| same(state) && !state.private_key.is_empty());
    Ok(ActiveCa { config, state: state.ok_or_else(uninitialized)?, root })
}

async fn apply_request(server: &Server, request: CaRequest) -> Result<Outcome> {
    server.apply(Command::Ca(Box::new(request)), "").await
}

/// Allocates the next certificate serial number through Raft.
pub(super) async fn next_serial(server: &Server) -> Result<u64> {
    match apply_request(server, CaRequest { op: CaOp::IncrementProviderSerial, ..CaRequest::default() }).await? {
        Outcome::Number(serial) => Ok(serial),
        other => Err(Error::new(format!("unexpected response to a request for a serial number: {other:?}"))),
    }
}

/// Stores the provider state.
pub(super) async fn store_provider_state(server: &Server, state: CaProviderState) -> Result<()> {
    let request = CaRequest { op: CaOp::SetProviderState, provider_state: Some(state), ..CaRequest::default() };
    apply_request(server, request).await.map(drop)
}

/// Stores the CA configuration, the roots, or both, with check-and-set.
///
/// # Errors
/// Returns an error if they were modified concurrently.
pub(super) async fn store(server: &Server, config: Option<CaConfiguration>, roots: Option<Vec<CaRoot>>) -> Result<()> {
    let op = match (&config, &roots) {
        (Some(_), Some(_)) => CaOp::SetRootsConfig,
        (None, Some(_)) => CaOp::SetRoots,
        (_, None) => CaOp::SetConfig,
    };
    let index = server.store().snapshot().ca_roots_index();
    match apply_request(server, CaRequest { op, index, config, roots, ..CaRequest::default() }).await? {
        Outcome::Bool(true) => Ok(()),
        _ => Err(Error::new("could not atomically update roots and config")),
    }
}

/// Initializes the CA configuration and root in the primary datacenter, if necessary.
pub(crate) async fn ensure(server: &Server) -> Result<()> {
    let Some(settings) = &server.config().connect else { return Ok(()) };
    let stored = server.store().snapshot().ca_config();
    let config = match stored {
        Some(config) if !config.cluster_id.is_empty() => {
            if let Some(requested) = settings.cluster_id().filter(|requested| *requested != config.cluster_id) {
                tracing::warn!(
                    target: "agent.server.connect", configured = %requested, cluster_id = %config.cluster_id,
                    "ignoring the configured cluster_id: the ID of an existing cluster cannot change"
                );
            }
            CaConfiguration::clone(&config)
        }
        _ => {
            let config = settings.initial_config();
            store(server, Some(config.clone()), None).await?;
            config
        }
    };
    let built_in = BuiltIn::read(&config).map_err(Error::new)?;
    if active(server).is_ok() {
        return Ok(());
    }
    let built = new_root(server, &built_in, &config).await?;
    // Roots whose key is lost remain trusted for the usual period.
    let roots = rotate_roots(server, built.root);
    store(server, None, Some(roots)).await?;
    tracing::info!(
        target: "agent.server.connect",
        provider = "consul",
        "initialized primary datacenter CA with provider",
    );
    Ok(())
}

/// Creates a root and stores its key.
async fn new_root(server: &Server, settings: &BuiltIn, config: &CaConfiguration) -> Result<RootWithKey> {
    let serial = next_serial(server).await?;
    let now = Timestamp::now().unix();
    let built = build_root(settings, &config.cluster_id, serial, now)?;
    store_provider_state(server, built.state.clone()).await?;
    Ok(built)
}

/// Returns the roots with `new` as the active one and the previous one rotated out.
fn rotate_roots(server: &Server, new: CaRoot) -> Vec<CaRoot> {
    let (_, before) = server.store().snapshot().ca_roots(&mut WatchSet::none());
    let mut roots: Vec<CaRoot> = before.iter().filter(|root| root.id != new.id).map(|root| (**root).clone()).collect();
    for root in roots.iter_mut().filter(|root| root.active) {
        root.active = false;
        root.rotated_out_at = Timestamp::now();
    }
    roots.push(new);
    roots
}

/// Applies a new CA configuration. If the key or root changes, the old root cross-signs the new
/// one. With `force`, rotation proceeds even if cross-signing fails.
///
/// # Errors
/// Returns an error if the configuration is invalid or was modified concurrently.
pub(super) async fn reconfigure(server: &Server, config: CaConfiguration, force: bool) -> Result<()> {
    let requested = BuiltIn::read(&config).map_err(|message| match message.starts_with("could not initialize") {
        true => Error::new(message),
        false => Error::new(format!("error configuring provider: {message}")),
    })?;
    let before = active(server)?;
    let current = BuiltIn::read(&before.config).map_err(Error::new)?;
    if state_id(&requested, true) == state_id(&current, true) {
        return store(server, Some(config), None).await;
    }
    let mut built = new_root(server, &requested, &before.config).await?;
    if built.root.id != before.root.id {
        let serial_number = next_serial(server).await?;
        let now = Timestamp::now().unix();
        match Signer::from_state(&before.state, now)
            .and_then(|signer| signer.cross_sign(&built.root, serial_number, now))
        {
            Ok(cross) => built.root.intermediate_certs = Some(vec![cross]),
            Err(reason) if force => {
                tracing::warn!(target: "agent.server.connect", error = %reason, "failed to cross-sign the new CA root with the old one");
            }
            Err(reason) => {
                return Err(Error::new(format!(
                    "The current root cannot cross-sign the new one: {reason}. You can try again with \
                     ForceWithoutCrossSigning, but connections may fail until all proxies have the new root"
                )));
            }
        }
    }
    let roots = rotate_roots(server, built.root);
    store(server, Some(config), Some(roots)).await?;
    tracing::info!(target: "agent.server.connect", provider = "consul", "CA rotated to new root under provider");
    Ok(())
}

/// Removes roots that were rotated out more than two leaf TTLs ago and so have no valid leaves.
pub(crate) async fn prune(server: &Server) -> Result<()> {
    let snapshot = server.store().snapshot();
    let Some(config) = snapshot.ca_config() else { return Ok(()) };
    let Ok(settings) = BuiltIn::read(&config) else { return Ok(()) };
    let retention = GoDuration(settings.leaf_ttl.0.saturating_mul(2));
    let (_, roots) = snapshot.ca_roots(&mut WatchSet::none());
    let now = Timestamp::now();
    let expired = |root: &Arc<CaRoot>| {
        !root.active && !root.rotated_out_at.is_zero() && now.since(root.rotated_out_at) > retention
    };
    if !roots.iter().any(expired) {
        return Ok(());
    }
    let remaining = roots.iter().filter(|root| !expired(root)).map(|root| (**root).clone()).collect();
    store(server, None, Some(remaining)).await
}
