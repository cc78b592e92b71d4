# Prometheus alert rules for Tribune. The scrape job is called "tribune" (see prometheus.yml beside this file); agents
# run with telemetry { prometheus_retention_time = "60s"  disable_hostname = true }.
groups:
  - name: tribune-servers
    rules:
      - alert: TribuneDown
        expr: up{job="tribune"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: "Scraping /v1/agent/metrics fails. Check systemctl status tribune and journalctl -u tribune."
      - alert: TribuneNoLeader
        expr: max by (job) (consul_server_isLeader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the cluster has no leader"
          description: "Writes and consistent reads are failing. See docs/operations.md on recovering from a loss of quorum."
      - alert: TribuneTwoLeaders
        expr: sum by (job) (consul_server_isLeader) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} servers in one job claim to be the leader"
          description: "Either one job scrapes several datacenters (give each its own job), or the servers were bootstrapped separately."
      - alert: TribuneElections
        expr: sum by (job) (increase(consul_raft_state_candidate[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} elections in 15 minutes"
          description: "Servers are stalling or losing contact. Check CPU, disk (consul_raft_log_write) and network."
      - alert: TribuneServerUnhealthy
        expr: consul_autopilot_healthy == 0 and on (instance) consul_server_isLeader == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a server is unhealthy"
          description: "Run tribune operator autopilot state to identify it."
      - alert: TribuneNoFailureTolerance
        expr: consul_autopilot_failure_tolerance == 0 and on (instance) consul_server_isLeader == 1 and on (instance) consul_members_servers > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "one more server failure will cause a loss of quorum"
          description: "Bring the lost server back or replace it (docs/operations.md)."
      - alert: TribuneServerBehind
        expr: max by (job) (consul_raft_last_index) - on (job) group_right () (consul_raft_applied_index > 0) > 20000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} entries behind"
          description: "It is restoring a snapshot, or its disk or CPU cannot keep up."
      - alert: TribuneReplicaDiverged
        expr: max by (job) (consul_raft_replica_mismatches) > 0
        labels: { severity: critical }
        annotations:
          summary: "the servers do not have the same state"
          description: "Run tribune health to identify the server. See docs/operations.md on diverged replicas."
      - alert: TribuneFollowersSilent
        expr: consul_raft_leader_lastContact{quantile="0.9"} > 500
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "the leader's last contact with its followers is high ({{ $value | humanize }} ms)"
          description: "Normal is below 200 ms. An election is likely."
      - alert: TribuneSlowDisk
        expr: rate(consul_raft_log_write_sum[5m]) / rate(consul_raft_log_write_count[5m]) > 50
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "a batch of Raft log entries takes {{ $value | humanize }} ms to reach the disk"
          description: "This delays every write. Put the data directory on a dedicated disk with low fsync latency."
      - alert: TribuneSlowWrites
        expr: rate(consul_raft_commitTime_sum[5m]) / rate(consul_raft_commitTime_count[5m]) > 250
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "writes take {{ $value | humanize }} ms on average"
          description: "Compare consul_raft_log_write across servers. With three servers, the second slowest disk sets the commit time."
      - alert: TribuneRpcErrors
        expr: rate(consul_rpc_request_error[5m]) > 0.05 * rate(consul_rpc_request[5m]) and rate(consul_rpc_request[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "more than 5 % of RPCs to {{ $labels.instance }} fail"
          description: "Check the server's log for details."

  - name: tribune-agents
    rules:
      - alert: TribuneClientCallsFail
        expr: sum by (job, instance) (rate(consul_client_rpc_failed[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "RPCs from {{ $labels.instance }} to the servers are failing"
          description: "The agent cannot reach a server. Check the network, TLS and ACL tokens."
      - alert: TribuneClientRateLimited
        expr: increase(consul_client_rpc_exceeded[10m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} is exceeding limits.rpc_rate"
          description: "A client is sending too many requests. consul_api_http_count shows the endpoint."
      - alert: TribuneGossipDegraded
        expr: consul_memberlist_health_score >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot keep up with gossip"
          description: "Its probes are failing or late. The agent is short of CPU, or UDP port 8301 is blocked."
      - alert: TribuneMembersFlap
        expr: sum by (instance) (increase(consul_serf_member_flap[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "members are flapping"
          description: "Run tribune members to identify them."
      - alert: TribuneMembersFail
        expr: sum by (job) (increase(consul_serf_member_failed{network="lan"}[10m])) > 0
        labels: { severity: info }
        annotations:
          summary: "a member failed"
          description: "Run tribune members -status=failed to identify it."
      - alert: TribuneSyncDenied
        expr: sum by (instance) (increase({__name__=~"consul_acl_blocked_.+"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "ACLs are blocking anti-entropy sync on {{ $labels.instance }}"
          description: "Its agent token or the token of a service lacks node:write or service:write (docs/security.md)."
      - alert: TribuneCertificateEnds
        expr: consul_agent_tls_cert_expiry < 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it (docs/tls.md), then run tribune reload. Peers reject expired certificates."
      - alert: TribuneMeshRootEnds
        expr: min by (job) (consul_mesh_active_signing_ca_expiry) < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the mesh CA certificate expires in {{ $value | humanizeDuration }}"
          description: "All certificates that it signed become invalid with it. See tribune connect ca roots and tribune connect ca rotate (docs/mesh-certificates.md)."
      - alert: TribuneMemoryGrows
        expr: predict_linear(consul_runtime_alloc_bytes[6h], 86400) > 4 * consul_runtime_alloc_bytes
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "memory use of {{ $labels.instance }} is projected to quadruple within a day"
          description: "Check consul_state_kv_entries and consul_rpc_queries_blocking for the cause."
