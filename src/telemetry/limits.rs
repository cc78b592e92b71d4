//! Names of the resource limits that protect an agent. Each violation increments the
//! `limits.exceeded` counter with the label `limit`. `docs/limits.md` lists the values.
//!
//! A configurable limit is named after its setting. Values are defined where they are enforced.

use super::metrics;

/// A resource limit whose violations are counted.
#[derive(Debug)]
pub struct Limit {
    /// Value of the `limit` label.
    pub name: &'static str,
}

impl Limit {
    /// Records that the limit was exceeded.
    pub fn exceeded(&self) {
        metrics::counter_labels("limits.exceeded", 1, &[("limit", self.name)]);
    }
}

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident = $label:literal;)*) => {
        $($(#[$doc])* pub static $name: Limit = Limit { name: $label };)*

        /// Every limit.
        pub static ALL: &[&Limit] = &[$(&$name),*];
    };
}

limits! {
    /// HTTP connections per client IP.
    HTTP_CONNECTIONS = "limits.http_max_conns_per_client";
    /// Duration of an HTTPS handshake.
    HTTPS_HANDSHAKE_TIME = "limits.https_handshake_timeout";
    /// In-flight HTTP requests per client IP.
    HTTP_REQUESTS = "http.requests_per_client";
    /// Size and number of a request's headers.
    HTTP_HEADERS = "http_config.max_header_bytes";
    /// Time from the first byte of a request to the end of its headers.
    HTTP_HEADER_TIME = "http.header_time";
    /// Stalls and minimum transfer rate of a request body.
    HTTP_BODY_TIME = "http.body_time";
    /// Time a client may go without reading any of its response.
    HTTP_WRITE_TIME = "http.write_time";
    /// Default size limit for a request body.
    HTTP_BODY_BYTES = "http.body_bytes";
    /// Total size of in-flight request bodies, overall and per client.
    HTTP_BODIES = "http.bodies";
    /// Total size of responses that clients have not yet read.
    HTTP_RESPONSES = "http.answers";
    /// Nesting depth of a JSON body.
    HTTP_JSON_DEPTH = "http.json_depth";
    /// Number of values in a JSON body.
    HTTP_JSON_VALUES = "http.json_values";
    /// Length of a filter expression and its number of comparisons.
    FILTER_SIZE = "filter.size";
    /// Number, length and compiled size of a filter's regular expressions.
    FILTER_PATTERNS = "filter.patterns";
    /// Time to evaluate a filter on all rows.
    FILTER_TIME = "filter.time";
    /// Size of a KV value.
    KV_VALUE = "limits.kv_max_value_size";
    /// Size of a transaction.
    TXN_BYTES = "limits.txn_max_req_len";
    /// Number of operations in a transaction.
    TXN_OPERATIONS = "http.txn_operations";
    /// Requests to blocked endpoints.
    BLOCKED_ENDPOINTS = "http_config.block_endpoints";
    /// Writes from networks that are not allowed to write.
    WRITE_NETWORKS = "http_config.allow_write_http_from";
    /// Log lines buffered for a monitor.
    MONITOR_LINES = "log.monitor_lines";
    /// Time to the first byte and for the TLS handshake on the RPC port.
    RPC_HANDSHAKE_TIME = "limits.rpc_handshake_timeout";
    /// RPC connections per client IP.
    RPC_CONNECTIONS = "limits.rpc_max_conns_per_client";
    /// Size of an RPC request.
    RPC_REQUEST_BYTES = "rpc.request_bytes";
    /// Nesting depth of an RPC request.
    RPC_REQUEST_DEPTH = "rpc.request_depth";
    /// Memory that the values of an RPC request take once decoded.
    RPC_REQUEST_VALUES = "rpc.request_values";
    /// Time from the first to the last byte of an RPC request.
    RPC_REQUEST_TIME = "rpc.request_time";
    /// Lifetime of an RPC connection that has no client certificate and is requesting its first
    /// one.
    RPC_JOINING_TIME = "rpc.joining_time";
    /// Certificates signed per second.
    CA_SIGNING = "connect.ca_config.csr_max_per_second";
    /// Open and not yet accepted streams per RPC session.
    RPC_SESSION_STREAMS = "rpc.session_streams";
    /// Streams across all RPC sessions.
    RPC_PORT_STREAMS = "rpc.port_streams";
    /// Memory held by a session's requests and responses.
    RPC_SESSION_BYTES = "rpc.session_bytes";
    /// Time an RPC peer may stall or read its response too slowly.
    RPC_WRITE_TIME = "rpc.write_time";
    /// Decompressed size of a gossip packet.
    GOSSIP_PACKET = "gossip.packet_bytes";
    /// Nesting depth of a gossip packet.
    GOSSIP_NESTING = "gossip.packet_nesting";
    /// Gossip TCP streams, overall and per source.
    GOSSIP_STREAMS = "gossip.streams";
    /// Size of gossip TCP streams, individually and in total.
    GOSSIP_STREAM_BYTES = "gossip.stream_bytes";
    /// Duration of a gossip TCP stream.
    GOSSIP_STREAM_TIME = "gossip.stream_time";
    /// Messages queued for broadcast.
    GOSSIP_QUEUE = "gossip.queue";
    /// Members in a gossip pool.
    GOSSIP_MEMBERS = "gossip.members";
    /// DNS queries waiting for the leader or a recursor.
    DNS_WAITING = "dns.waiting";
    /// DNS TCP connections, overall and per client.
    DNS_CONNECTIONS = "dns.connections";
    /// Idle time of a DNS TCP connection.
    DNS_IDLE = "dns.tcp_idle";
    /// Connections to the gRPC ports.
    GRPC_CONNECTIONS = "grpc.connections";
    /// Connections to a proxy listener, overall and per client IP.
    PROXY_CONNECTIONS = "proxy.connections";
    /// In-flight TLS handshakes with a proxy.
    PROXY_HANDSHAKES = "proxy.handshakes";
    /// Duration of a TLS handshake with a proxy.
    PROXY_HANDSHAKE_TIME = "proxy.handshake_time";
    /// Size of the headers of a request to a proxy.
    PROXY_HEADERS = "proxy.header_bytes";
    /// Size and nesting depth of a Raft log entry.
    COMMAND = "raft.command";
    /// Number of metric series with labels.
    METRIC_SERIES = "telemetry.series";
    /// Size of a snapshot record.
    SNAPSHOT_RECORD = "snapshot.record_bytes";
    /// Size of the small files in a snapshot archive.
    SNAPSHOT_MEMBER = "snapshot.member_bytes";
    /// Decompressed size of a snapshot archive.
    SNAPSHOT_SIZE = "snapshot.unpacked_bytes";
    /// Size and number of the items that a cluster peer sends.
    PEER_INPUT = "peering.input";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn limit_names_are_unique_and_documented() {
        let page = include_str!("../../docs/limits.md");
        let names: BTreeSet<&str> = ALL.iter().map(|limit| limit.name).collect();
        assert_eq!(names.len(), ALL.len());
        for name in names {
            assert!(page.contains(&format!("`{name}`")), "{name} is not in docs/limits.md");
        }
    }
}
