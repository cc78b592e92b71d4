//! Validates settings that hold remote addresses, so that a malformed one is rejected at load time
//! instead of failing on every connection attempt.

use super::{InvalidValue, RuntimeConfig};
use std::net::IpAddr;
use std::slice::from_ref;
use tribune_types::validate::{is_host, is_host_port};

/// An address format: its description and a function that checks it.
type AddressFormat = (&'static str, fn(&str) -> bool);

/// A host with an optional port.
const HOST: AddressFormat = ("host or host:port", |text| {
    // Gossip addresses may have a `node-name/` prefix.
    let host = text.split_once('/').map_or(text, |(_, host)| host);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    bare.parse::<IpAddr>().is_ok() || !host.contains(':') && is_host(host) || is_host_port(host)
});

const HOST_PORT: AddressFormat = ("host:port", is_host_port);

/// DogStatsD also accepts a Unix socket.
const SOCKET: AddressFormat = ("host:port or unix://path", |text| text.starts_with("unix:///") || is_host_port(text));

/// Returns the configured addresses that are malformed.
pub fn invalid_addresses(config: &RuntimeConfig) -> Vec<InvalidValue> {
    let (join, telemetry) = (&config.join, &config.telemetry);
    let settings: [(&str, &[String], AddressFormat); 7] = [
        ("retry_join", &join.retry_join, HOST),
        ("retry_join_wan", &join.retry_join_wan, HOST),
        ("primary_gateways", &join.primary_gateways, HOST_PORT),
        ("auto_config.server_addresses", &config.auto_config.server_addresses, HOST),
        ("telemetry.statsd_address", from_ref(&telemetry.statsd_address), HOST_PORT),
        ("telemetry.statsite_address", from_ref(&telemetry.statsite_address), HOST_PORT),
        ("telemetry.dogstatsd_addr", from_ref(&telemetry.dogstatsd_addr), SOCKET),
    ];
    let mut invalid = Vec::new();
    for (path, addresses, (form, is_valid)) in settings {
        for address in addresses.iter().filter(|address| !address.is_empty() && !is_valid(address)) {
            let message = match address.contains("provider=") {
                // Do not echo the value, which may contain credentials.
                true => "cloud auto-join (provider=...) is not supported; use IP addresses or DNS names".into(),
                false => format!("{address:?} is not a valid address; expected {form}"),
            };
            invalid.push(InvalidValue { path, message: format!("{path}: {message}"), value: address.clone() });
        }
    }
    invalid
}
