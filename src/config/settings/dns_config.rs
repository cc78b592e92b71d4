//! The `dns_config` block (`spec/dns.md` 10).

use super::deprecated;
use crate::reader::Reader;
use crate::setting::{Setting, ValueType, enum_setting, join, rows, settings};
use std::collections::BTreeMap;
use tribune_types::GoDuration;

enum_setting! {
    /// The order in which recursors are tried.
    RecursorStrategy by eq {
        /// In the configured order.
        #[default]
        Sequential = "sequential",
        /// In a new random order for each query.
        Random = "random",
    }
}

/// SOA record values in seconds (`spec/dns.md` 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Soa {
    /// Refresh interval for secondary name servers.
    pub refresh: u32,
    /// Retry interval after a failed refresh.
    pub retry: u32,
    /// Time after which a secondary stops serving the zone.
    pub expire: u32,
    /// Minimum TTL, also the TTL of the record.
    pub min_ttl: u32,
}

impl Default for Soa {
    fn default() -> Self {
        Soa { refresh: 3600, retry: 600, expire: 86400, min_ttl: 0 }
    }
}

impl Setting for Soa {
    const KIND: ValueType = ValueType::Object(rows! {
        /// SOA refresh interval in seconds.
        "refresh": Uint = 3600, Reload, "Refresh";
        /// SOA retry interval in seconds.
        "retry": Uint = 600, Reload, "Retry";
        /// SOA expiry time in seconds.
        "expire": Uint = 86400, Reload, "Expire";
        /// SOA minimum TTL in seconds, which controls negative caching.
        "min_ttl": Uint = 0, Reload, "Minttl";
    });

    fn read(r: &Reader<'_>, path: &str) -> Soa {
        let seconds = |name: &str| r.count(&join(path, name));
        Soa {
            refresh: seconds("refresh"),
            retry: seconds("retry"),
            expire: seconds("expire"),
            min_ttl: seconds("min_ttl"),
        }
    }
}

settings! {
    /// The `dns_config` block.
    DnsConfig {
        /// Allow stale reads, so that any server can serve DNS lookups instead of only the leader.
        allow_stale: bool = true, Reload, "DNSAllowStale";
        /// Maximum staleness of a result from a server other than the leader.
        max_stale: GoDuration = "87600h", Reload, "DNSMaxStale";
        /// TTL for node lookups.
        node_ttl: GoDuration, Reload, "DNSNodeTTL";
        /// Set the TC flag on UDP responses that were truncated.
        enable_truncate: bool, Reload, "DNSEnableTruncate";
        /// Exclude instances with checks in the warning state.
        only_passing: bool, Reload, "DNSOnlyPassing";
        /// Maximum number of instances in a UDP response to a client without EDNS.
        udp_answer_limit: usize = 3, Reload, "DNSUDPAnswerLimit";
        /// Maximum number of instances in an A or AAAA response. 0 means unlimited.
        a_record_limit: usize = 0, Reload, "DNSARecordLimit";
        /// Disable DNS name compression.
        disable_compression: bool, Reload, "DNSDisableCompression";
        /// Timeout for a query to a recursor.
        recursor_timeout: GoDuration = "2s", Reload, "DNSRecursorTimeout";
        /// The order in which recursors are tried.
        recursor_strategy: RecursorStrategy = "sequential", Reload;
        /// Include node metadata as TXT records.
        enable_additional_node_meta_txt: bool = true, Reload, "DNSNodeMetaTXT";
        /// Values of the SOA record.
        soa: Soa, Block, "DNSSOA.";
        /// Serve DNS lookups from the agent's cache.
        use_cache: bool, Reload, "DNSUseCache";
        /// Maximum age of a cached result. `0s` means unlimited.
        cache_max_age: GoDuration = "0s", Reload, "DNSCacheMaxAge";
    }
    keys {
        /// TTL for service lookups, by service name. A trailing `*` is a wildcard.
        "service_ttl": TextMap, Reload;
    }
    derived {
        /// TTL by service name; keys ending in `*` are prefixes.
        service_ttl: BTreeMap<String, GoDuration>;
    }
    with deprecated::DNS
}

impl DnsConfig {
    /// Returns a service's TTL in seconds, from an exact match or else the longest prefix. Defaults
    /// to 0 (`spec/dns.md` 4.5).
    pub fn ttl_for_service(&self, service: &str) -> u32 {
        let seconds = |ttl: &GoDuration| u32::try_from(ttl.0 / 1_000_000_000).unwrap_or(0);
        if let Some(ttl) = self.service_ttl.get(service) {
            return seconds(ttl);
        }
        self.service_ttl
            .iter()
            .filter_map(|(key, ttl)| Some((key.strip_suffix('*')?, ttl)))
            .filter(|(prefix, _)| service.starts_with(prefix))
            .max_by_key(|(prefix, _)| prefix.len())
            .map_or(0, |(_, ttl)| seconds(ttl))
    }
}
