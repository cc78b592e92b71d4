//! `ConnectCA.ConfigurationGet` and `ConnectCA.ConfigurationSet`: read and update the CA
//! configuration.

use super::authority::reconfigure;
use super::settings::PRIVATE_KEY;
use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use serde_json::Value;
use tribune_acl::{Access, Resource};
use tribune_messages::requests::{DcRequest, Request};
use tribune_rpc::method::{ConnectCaConfigurationGet, ConnectCaConfigurationSet};
use tribune_types::ca::{CaConfiguration, CaRequest};
use tribune_types::{Error, Result};

/// Placeholder for a redacted private key.
const HIDDEN: &str = "hidden";

impl Endpoint for ConnectCaConfigurationGet {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<CaConfiguration>> {
        Box::pin(async move {
            server.ca_settings()?;
            server.resolve(args.token()).await?.check(Resource::Operator, Access::Write, "")?;
            let stored = server.store().snapshot().ca_config();
            let mut config = stored.map(|config| CaConfiguration::clone(&config)).unwrap_or_default();
            if let Some(key) = config.config.as_mut().and_then(|settings| settings.get_mut(PRIVATE_KEY))
                && key.as_str().is_some_and(|pem| !pem.is_empty())
            {
                *key = Value::from(HIDDEN);
            }
            Ok(config)
        })
    }
}

impl Endpoint for ConnectCaConfigurationSet {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    fn serve(server: &Server, args: CaRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            server.ca_settings()?;
            server.resolve(&args.token).await?.check(Resource::Operator, Access::Write, "")?;
            if !server.acl().is_primary() {
                return Err(Error::new("not the primary datacenter"));
            }
            let mut config = args.config.ok_or_else(|| Error::bad_request("missing CA configuration"))?;
            let stored = server.store().snapshot().ca_config();
            let stored = stored.map(|stored| CaConfiguration::clone(&stored)).unwrap_or_default();
            if config.state.as_ref().is_some_and(|state| stored.state.as_ref() != Some(state)) {
                let message = "Provider State is read-only. It must be omitted or identical to the current value";
                return Err(Error::bad_request(message));
            }
            config.state.clone_from(&stored.state);
            config.cluster_id.clone_from(&stored.cluster_id);
            keep_hidden_key(&mut config, &stored);
            if config.provider == stored.provider && config.config == stored.config {
                return Ok(());
            }
            let force = config.force_without_cross_signing;
            reconfigure(server, config, force).await
        })
    }
}

/// Replaces the redaction placeholder with the stored key, so a read-modify-write preserves the
/// key.
fn keep_hidden_key(config: &mut CaConfiguration, stored: &CaConfiguration) {
    let stored_key = stored.config.as_ref().and_then(|settings| settings.get(PRIVATE_KEY));
    if let Some(settings) = &mut config.config
        && settings.get(PRIVATE_KEY).is_some_and(|key| key == HIDDEN)
        && let Some(stored_key) = stored_key
    {
        settings.insert(PRIVATE_KEY.into(), stored_key.clone());
    }
}
