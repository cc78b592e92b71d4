//! Integration tests of the `tribune` binary. They form one test binary, because each additional
//! one would cost a full link.
//!
//! Each agent gets its own loopback address (127.x.y.z), so all of them can use the default ports
//! concurrently. `CONSUL_BIN=/path/to/consul` enables the comparisons with Consul and the mixed
//! clusters, and `SERF_BIN=/path/to/serf` enables the mixed gossip pools.
//! `TRIBUNE_UNDER_TEST=/path/to/consul` runs the cluster tests against Consul instead, which
//! validates the tests themselves.
//!
//! A test whose program is missing is skipped, but fails with `CI=true` (`support/require.rs`).
//! Tests that need a newer Consul than CI has are ignored; run them with `-- --ignored`.

mod support;

mod abuse;
mod acl;
mod acl_login;
mod acl_state;
mod agent;
mod amplification;
mod audit;
mod auto_config;
mod auto_encrypt;
mod bad_input;
mod blocking;
mod bodies;
mod cached;
mod check_status;
mod checks;
mod cli;
mod client_outage;
mod clients;
mod cluster;
mod compare;
mod compare_entries;
mod compare_mesh;
mod completion;
mod config;
mod config_entries;
mod connect_ca;
mod connect_leaf;
mod connect_proxy;
mod datacenters;
mod dataplane;
mod debug;
mod disk;
mod dns;
mod durability;
mod encryption;
mod events;
mod exec;
mod failures;
mod faults;
mod federation;
mod gateways;
mod http;
mod hygiene;
mod interop;
mod interop_mesh;
mod interop_serf;
mod kv;
mod lambda;
mod limits;
mod lock;
mod long_absence;
mod matrix;
mod mesh_differential;
mod mesh_fail_closed;
mod mesh_page;
mod mesh_replication;
mod mesh_traffic;
mod migration;
mod monitoring;
mod names;
mod notify;
mod odd_writes;
mod operations;
mod outage;
mod partitions;
mod peered_traffic;
mod peering;
mod primary_rollback;
mod query;
mod readme;
mod redirect_traffic;
mod reload;
mod replacement;
mod replica_check;
mod revoked;
mod rolling_replacement;
mod security_page;
mod services;
mod sessions;
mod sidecars;
mod source_lints;
mod tls;
mod tls_cluster;
mod tls_commands;
mod topology;
mod two_clusters;
mod ui;
mod ui_files;
mod ui_keys;
mod ui_mesh;
mod ui_metrics;
mod upgrade;
mod watches;
