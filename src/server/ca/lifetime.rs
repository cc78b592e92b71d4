//! CA expiry: rotates a self-generated root before it expires, and reports upcoming expiry through
//! logs and gauges.

use super::authority::{active, reconfigure};
use super::provider::{life_of, seconds};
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
const WARNED: i64 = 30 * DAY;

/// How long before expiry a root is rotated, capped at two fifths of the validity period.
const REPLACED: i64 = 60 * DAY;

/// Time between warnings.
const AGAIN: Duration = Duration::from_secs(DAY as u64);

/// Validity period of a certificate, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Life {
    pub from: i64,
    pub to: i64,
}

impl Life {
    /// Returns true if the certificate has expired or is about to.
    fn is_warned_of(self, now: i64) -> bool {
        self.to - now < WARNED.min((self.to - self.from) / 3)
    }

    /// Logs a message if the certificate has expired or is about to.
    fn warn(self, certificate: &str, now: i64) {
        let (ends, days) = (Timestamp::from_unix(self.to), (self.to - now) / DAY);
        if self.to <= now {
            tracing::error!(
                target: "agent.server.connect", certificate, %ends,
                "CA certificate has expired and can no longer sign: run `connect ca rotate` to create a new root"
            );
        } else if self.is_warned_of(now) {
            tracing::warn!(
                target: "agent.server.connect", certificate, %ends, days,
                "CA certificate expires soon, along with all that it signed: run `connect ca rotate` to create a new root"
            );
        }
    }

    /// Returns true if a root with this validity is due for rotation. `leaf` is the leaf TTL in
    /// seconds.
    fn is_replaced(self, leaf: i64, now: i64) -> bool {
        let part = (self.to - self.from) * 2 / 5;
        self.to - now < REPLACED.min(part).max(2 * leaf)
    }
}

/// Returns the validity periods of the active root and the signing certificate, if the CA is
/// initialized.
fn lives(state: &Snapshot) -> Option<(Life, Life)> {
    let (_, roots) = state.ca_roots(&mut WatchSet::none());
    let root = roots.into_iter().find(|root| root.active)?;
    let life = Life { from: root.not_before.unix(), to: root.not_after.unix() };
    let mut own = state.ca_states().into_iter().filter(|state| state.root_cert.trim_end() == root.root_cert.trim_end());
    let signing = own.find_map(|state| life_of(&state.intermediate_cert));
    Some((life, signing.unwrap_or(life)))
}

/// Updates the expiry gauges.
pub(crate) fn report(state: &Snapshot) {
    let now = Timestamp::now().unix();
    if let Some((root, signing)) = lives(state) {
        ROOT.set((root.to - now) as f64);
        SIGNING.set((signing.to - now) as f64);
    }
}

/// Logs expiry warnings daily and whenever the roots change.
pub(crate) async fn warn(server: &Server) {
    loop {
        let (found, changed) = server.store().read(|state, watch| {
            state.ca_roots(watch);
            lives(state)
        });
        let now = Timestamp::now().unix();
        if let Some((root, signing)) = found {
            root.warn("root", now);
            if signing != root {
                signing.warn("intermediate", now);
            }
        }
        tokio::select! {
            () = sleep(AGAIN) => {}
            () = changed.changed() => {}
        }
    }
}

/// Rotates the root before it expires, unless an operator supplied it. The old root cross-signs the
/// new one.
pub(crate) async fn rotate_in_time(server: &Server) -> Result<()> {
    let authority = active(server)?;
    let settings = BuiltIn::read(&authority.config).map_err(Error::new)?;
    let (now, leaf) = (Timestamp::now().unix(), seconds(settings.leaf_life));
    let root = Life { from: authority.root.not_before.unix(), to: authority.root.not_after.unix() };
    let next = Life { from: now, to: now + seconds(settings.root_life) };
    if !settings.root_cert.is_empty() || !root.is_replaced(leaf, now) || next.is_replaced(leaf, now) {
        return Ok(());
    }
    tracing::info!(target: "agent.server.connect", ends = %authority.root.not_after, "rotating the CA root before it expires");
    reconfigure(server, with_new_key(&authority.config)?, root.to <= now).await
}

/// Returns the configuration with a new private key, which forces a new root.
fn with_new_key(config: &CaConfiguration) -> Result<CaConfiguration> {
    let (_, key) = Key::generate().map_err(Error::new)?;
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
    fn a_root_is_replaced_before_it_is_warned_of() {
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
        for (life, leaf, left, replaced, warned) in cases {
            let (root, now) = (Life { from: 0, to: life }, life - left);
            let found = (root.is_replaced(leaf, now), root.is_warned_of(now));
            assert_eq!(found, (replaced, warned), "{life} {leaf} {left}");
        }
    }
}
