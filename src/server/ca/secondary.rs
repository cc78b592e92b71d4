//! The CA of a secondary datacenter, which signs with an intermediate issued by the primary
//! (`spec/mesh.md` 4.2).

use super::authority::{ActiveCa, active, next_serial, store, store_provider_state};
use super::provider::{Signer, key_id, state_id, trust_domain};
use super::settings::BuiltIn;
use crate::leader::rollback::{self, Replicated};
use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use tribune_acl::{Access, Resource};
use tribune_messages::ca::{CaSignRequest, IndexedCaRoots};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{ConnectCaRoots, ConnectCaSignIntermediate};
use tribune_state::WatchSet;
use tribune_tls::x509::{Csr, Key, Request, Usage};
use tribune_types::ca::{CaConfiguration, CaProviderState, CaRoot};
use tribune_types::{Error, GoDuration, Index, QueryOptions, Result, Timestamp};

/// Wait time of the blocking query for the primary's roots. The intermediate's age is checked after
/// each query.
const ROOTS_QUERY_WAIT: GoDuration = GoDuration::secs(600);

impl Endpoint for ConnectCaSignIntermediate {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    fn serve(server: &Server, args: CaSignRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            server.ca_settings()?;
            if !server.acl().is_primary() {
                return Err(Error::new("not the primary datacenter"));
            }
            server.resolve(&args.token).await?.check(Resource::Operator, Access::Write, "")?;
            let csr = Csr::from_pem(&args.csr)?;
            let authority = active(server)?;
            let domain = trust_domain(&authority.config.cluster_id);
            if csr.names().uris() != [format!("spiffe://{domain}")] {
                return Err(Error::new(format!(
                    "the CSR of an intermediate must be for the trust domain {domain} alone"
                )));
            }
            let settings = BuiltIn::read(&authority.config).map_err(Error::new)?;
            let now = Timestamp::now().unix();
            let signer = Signer::from_state(&authority.state, now)?;
            let number = next_serial(server).await?;
            Ok(signer.sign_intermediate(&settings, &authority.config, csr.public(), number, now)?)
        })
    }
}

/// Runs one blocking query for the primary's roots, then renews the intermediate if needed and
/// stores the roots. `last_index` is the index of the previous result.
///
/// # Errors
/// Returns an error if the primary datacenter is unreachable or rejects a request.
pub(crate) async fn follow_primary(server: &Server, last_index: &mut Index) -> Result<()> {
    let token = server.acl().tokens.replication();
    let wait = if *last_index > 0 { ROOTS_QUERY_WAIT } else { GoDuration::ZERO };
    let query = QueryOptions { min_query_index: *last_index, max_query_time: wait, token, ..QueryOptions::default() };
    let roots = server.call_primary::<ConnectCaRoots>(DcRequest { query, ..DcRequest::default() }).await?;
    let index = roots.meta.index;
    // A primary that lists the root in use has at least reached the rotation to it.
    let loses_data = |_| adopted(server).is_some_and(|local| !roots.roots.iter().any(|root| root.id == local.root.id));
    rollback::verify(server, Replicated::CaRoots, index, loses_data).await?;
    ensure(server, &roots).await?;
    *last_index = if index < *last_index { 0 } else { index.max(1) };
    Ok(())
}

/// Returns the CA if it signs with an intermediate certificate from a primary datacenter.
fn adopted(server: &Server) -> Option<ActiveCa> {
    active(server).ok().filter(|authority| !authority.state.intermediate_cert.is_empty())
}

/// Returns the trust domain that this datacenter has adopted from a primary, if any.
pub(crate) fn adopted_trust_domain(server: &Server) -> Option<String> {
    adopted(server).map(|authority| trust_domain(&authority.config.cluster_id))
}

/// Returns true if the current intermediate was issued by `root` and is in the first half of its
/// validity period.
fn has_fresh_intermediate(server: &Server, root: &CaRoot) -> bool {
    let now = Timestamp::now().unix();
    let Ok(authority) = active(server) else { return false };
    let same = authority.root.id == root.id && !authority.state.intermediate_cert.is_empty();
    same && Signer::from_state(&authority.state, now).is_ok_and(|signer| signer.is_before_half_life(now))
}

async fn ensure(server: &Server, primary: &IndexedCaRoots) -> Result<()> {
    let settings = server.ca_settings()?;
    let unready = || Error::new("the CA of the primary datacenter is not ready");
    let root = primary.roots.iter().find(|root| root.active).ok_or_else(unready)?;
    let cluster_id = primary.trust_domain.split('.').next().unwrap_or_default().to_owned();
    let stored = server.store().snapshot().ca_config();
    let config = match stored {
        Some(config) if config.cluster_id == cluster_id => CaConfiguration::clone(&config),
        _ => {
            let config = CaConfiguration { cluster_id, ..settings.initial_config() };
            store(server, Some(config.clone()), None).await?;
            config
        }
    };
    if !has_fresh_intermediate(server, root) {
        renew(server, &config, root).await?;
    }
    adopt(server, primary).await
}

/// Requests a new intermediate certificate from the primary.
async fn renew(server: &Server, config: &CaConfiguration, root: &CaRoot) -> Result<()> {
    let settings = BuiltIn::read(config).map_err(Error::new)?;
    let (key, key_pem) = Key::generate()?;
    let names = Request {
        uris: vec![format!("spiffe://{}", trust_domain(&config.cluster_id))],
        ..Request::new(Usage::Authority(Some(0)), 0, 0)
    };
    let csr = Csr::make(&key, &names)?;
    let token = server.acl().tokens.replication();
    let request = CaSignRequest { csr, token, ..CaSignRequest::default() };
    let intermediate_cert = server.call_primary::<ConnectCaSignIntermediate>(request).await?;
    let state = CaProviderState {
        id: state_id(&settings, false),
        private_key: key_pem,
        root_cert: root.root_cert.clone(),
        intermediate_cert,
        ..CaProviderState::default()
    };
    // Fail early if the certificate does not match the key.
    Signer::from_state(&state, Timestamp::now().unix())?;
    store_provider_state(server, state).await?;
    tracing::info!(target: "agent.server.connect", "received new intermediate certificate from primary datacenter");
    Ok(())
}

/// Stores the primary's roots. The local intermediate is added to the active root's chain, which is
/// appended to each leaf, and its key becomes the signing key.
async fn adopt(server: &Server, primary: &IndexedCaRoots) -> Result<()> {
    let snapshot = server.store().snapshot();
    let states = snapshot.ca_states();
    let with_local_intermediate = |root: &CaRoot| {
        let mut row = CaRoot { create_index: 0, modify_index: 0, ..root.clone() };
        let root_states = states.iter().filter(|state| row.active && state.root_cert == row.root_cert);
        let intermediate = root_states.map(|state| state.intermediate_cert.clone()).find(|cert| !cert.is_empty());
        if let Some(id) = intermediate.as_ref().and_then(|cert| key_id(cert).ok()) {
            row.signing_key_id = id;
        }
        let all: Vec<String> = row.intermediate_certs.take().into_iter().flatten().chain(intermediate).collect();
        row.intermediate_certs = (!all.is_empty()).then_some(all);
        row
    };
    let desired: Vec<CaRoot> = primary.roots.iter().map(|root| with_local_intermediate(root)).collect();
    let (_, stored) = snapshot.ca_roots(&mut WatchSet::none());
    let same =
        |a: &CaRoot, b: &CaRoot| (&a.id, a.active, &a.intermediate_certs) == (&b.id, b.active, &b.intermediate_certs);
    let unchanged =
        desired.len() == stored.len() && desired.iter().all(|root| stored.iter().any(|row| same(row, root)));
    if unchanged { Ok(()) } else { store(server, None, Some(desired)).await }
}
