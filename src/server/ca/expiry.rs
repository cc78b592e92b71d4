//! CA expiry: rotates a self-generated root before it expires, and reports upcoming expiry through
//! logs and gauges.

use super::authority::{active, reconfigure};
use super::provider::{seconds, validity_of};
use super::settings::{BuiltIn, PRIVATE_KEY, ROOT_CERT};
use crate::Server;
use std::time::Duration;
use tokio::time::sleep;
use tribune_state::{Snapshot, WatchSet};
use tribune_telemetry::metrics::Gauge;
use tribune_tls::x509::Key;
use tribune_types::ca::CaConfiguration;
use tribune_types::{Error, Result, Timestamp};

/// Seconds until the active root expires.
static ROOT: Gauge = Gauge::new("mesh.active-root-ca.expiry");

/// Seconds until the signing certificate expires: the root, or the intermediate in a secondary
/// datacenter.
static SIGNING: Gauge = Gauge::new("mesh.active-signing-ca.expiry");

const DAY: i64 = 86_400;

/// How long before expiry warnings begin, capped at a third of the validity period.
const WARN_BEFORE_SECS: i64 = 30 * DAY;

/// How long before expiry a root is rotated, capped at two fifths of the validity period.
const ROTATE_BEFORE_SECS: i64 = 60 * DAY;

/// Time between warnings.
const WARN_INTERVAL: Duration = Duration::from_secs(DAY as u64);

/// Validity period of a certificate, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

impl Validity {
    /// Returns true if the certificate has expired or is about to.
    fn needs_warning(self, now: i64) -> bool {
        self.not_after - now < WARN_BEFORE_SECS.min((self.not_after - self.not_before) / 3)
    }

    /// Logs a message if the certificate has expired or is about to.
    fn warn(self, certificate: &str, now: i64) {
        let (ends, days) = (Timestamp::from_unix(self.not_after), (self.not_after - now) / DAY);
        if self.not_after <= now {
            tracing::error!(
                target: "agent.server.connect", certificate, %ends,
                "CA certificate has expired and can no longer sign: run `connect ca rotate` to create a new root"
            );
        } else if self.needs_warning(now) {
            tracing::warn!(
                target: "agent.server.connect", certificate, %ends, days,
                "CA certificate expires soon, along with all that it signed: run `connect ca rotate` to create a new root"
            );
        }
    }

    /// Returns true if a root with this validity is due for rotation.
    fn needs_rotation(self, leaf_ttl_secs: i64, now: i64) -> bool {
        let part = (self.not_after - self.not_before) * 2 / 5;
        self.not_after - now < ROTATE_BEFORE_SECS.min(part).max(2 * leaf_ttl_secs)
    }
}

/// Returns the validity periods of the active root and the signing certificate, if the CA is
/// initialized.
fn validities(state: &Snapshot) -> Option<(Validity, Validity)> {
    let (_, roots) = state.ca_roots(&mut WatchSet::none());
    let root = roots.into_iter().find(|root| root.active)?;
    let validity = Validity { not_before: root.not_before.unix(), not_after: root.not_after.unix() };
    let mut root_states =
        state.ca_states().into_iter().filter(|state| state.root_cert.trim_end() == root.root_cert.trim_end());
    let signing = root_states.find_map(|state| validity_of(&state.intermediate_cert));
    Some((validity, signing.unwrap_or(validity)))
}

/// Updates the expiry gauges.
pub(crate) fn report(state: &Snapshot) {
    let now = Timestamp::now().unix();
    if let Some((root, signing)) = validities(state) {
        ROOT.set((root.not_after - now) as f64);
        SIGNING.set((signing.not_after - now) as f64);
    }
}

/// Logs expiry warnings daily and whenever the roots change.
pub(crate) async fn warn(server: &Server) {
    loop {
        let (periods, watch) = server.store().read(|state, watch| {
            state.ca_roots(watch);
            validities(state)
        });
        let now = Timestamp::now().unix();
        if let Some((root, signing)) = periods {
            root.warn("root", now);
            if signing != root {
                signing.warn("intermediate", now);
            }
        }
        tokio::select! {
            () = sleep(WARN_INTERVAL) => {}
            () = watch.changed() => {}
        }
    }
}

/// Rotates the root before it expires, unless an operator supplied it. The old root cross-signs the
/// new one.
pub(crate) async fn rotate_if_due(server: &Server) -> Result<()> {
    let authority = active(server)?;
    let settings = BuiltIn::read(&authority.config).map_err(Error::new)?;
    let (now, leaf_ttl_secs) = (Timestamp::now().unix(), seconds(settings.leaf_ttl));
    let root = Validity { not_before: authority.root.not_before.unix(), not_after: authority.root.not_after.unix() };
    let next = Validity { not_before: now, not_after: now + seconds(settings.root_ttl) };
    if !settings.root_cert.is_empty()
        || !root.needs_rotation(leaf_ttl_secs, now)
        || next.needs_rotation(leaf_ttl_secs, now)
    {
        return Ok(());
    }
    tracing::info!(target: "agent.server.connect", ends = %authority.root.not_after, "rotating the CA root before it expires");
    reconfigure(server, with_new_key(&authority.config)?, root.not_after <= now).await
}

/// Returns the configuration with a new private key, which forces a new root.
fn with_new_key(config: &CaConfiguration) -> Result<CaConfiguration> {
    let (_, key) = Key::generate()?;
    let mut config = config.clone();
    let settings = config.config.get_or_insert_default();
    settings.insert(PRIVATE_KEY.to_owned(), key.into());
    settings.remove(ROOT_CERT);
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_rotated_before_warnings_begin() {
        let year = 365 * DAY;
        // Validity period, leaf TTL, time left, rotated, warned.
        let cases = [
            (10 * year, 3 * DAY, 61 * DAY, false, false),
            (10 * year, 3 * DAY, 59 * DAY, true, false),
            (10 * year, 3 * DAY, 29 * DAY, true, true),
            (10 * year, 3 * DAY, -DAY, true, true),
            (50 * DAY, 3 * DAY, 21 * DAY, false, false),
            (50 * DAY, 3 * DAY, 19 * DAY, true, false),
            (50 * DAY, 3 * DAY, 16 * DAY, true, true),
            (DAY / 6, DAY / 24, DAY / 13, true, false),
        ];
        for (validity, leaf, left, replaced, warned) in cases {
            let (root, now) = (Validity { not_before: 0, not_after: validity }, validity - left);
            let actual = (root.needs_rotation(leaf, now), root.needs_warning(now));
            assert_eq!(actual, (replaced, warned), "{validity} {leaf} {left}");
        }
    }
}
