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
          summary: "{{ $labels.instance }} does not answer"
          description: "Nothing scrapes /v1/agent/metrics of this agent. systemctl status tribune; journalctl -u tribune."
      - alert: TribuneNoLeader
        expr: max by (job) (consul_server_isLeader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "no server leads"
          description: "Writes and consistent reads are refused. See docs/operations.md, A majority is lost."
      - alert: TribuneTwoLeaders
        expr: sum by (job) (consul_server_isLeader) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} servers of one job say that they lead"
          description: "Either one job scrapes several datacenters (give each its own job), or the servers were bootstrapped apart."
      - alert: TribuneElections
        expr: sum by (job) (increase(consul_raft_state_candidate[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} elections in 15 minutes"
          description: "Servers lose sight of each other or stall: look at CPU, disk (consul_raft_log_write) and network."
      - alert: TribuneServerUnhealthy
        expr: consul_autopilot_healthy == 0 and on (instance) consul_server_isLeader == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a server of the cluster is not healthy"
          description: "tribune operator autopilot state names it."
      - alert: TribuneNoFailureTolerance
        expr: consul_autopilot_failure_tolerance == 0 and on (instance) consul_server_isLeader == 1 and on (instance) consul_members_servers > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the next loss of a server stops all writes"
          description: "Bring the lost server back or replace it (docs/operations.md)."
      - alert: TribuneServerBehind
        expr: max by (job) (consul_raft_last_index) - on (job) group_right () (consul_raft_applied_index > 0) > 20000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} entries behind"
          description: "It restores a snapshot, or its disk or CPU does not keep up."
      - alert: TribuneReplicaDiverged
        expr: max by (job) (consul_raft_replica_mismatches) > 0
        labels: { severity: critical }
        annotations:
          summary: "the servers do not have the same state"
          description: "tribune health names the server. See docs/operations.md, A replica has diverged."
      - alert: TribuneFollowersSilent
        expr: consul_raft_leader_lastContact{quantile="0.9"} > 500
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "the leader hears late from its followers ({{ $value | humanize }} ms)"
          description: "Normal is below 200 ms. An election is near."
      - alert: TribuneSlowDisk
        expr: rate(consul_raft_log_write_sum[5m]) / rate(consul_raft_log_write_count[5m]) > 50
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "a group of log entries takes {{ $value | humanize }} ms to reach the disk"
          description: "Every write of the cluster waits for it. Give the data directory a disk of its own with a low fsync latency."
      - alert: TribuneSlowWrites
        expr: rate(consul_raft_commitTime_sum[5m]) / rate(consul_raft_commitTime_count[5m]) > 250
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "writes take {{ $value | humanize }} ms on average"
          description: "Compare with consul_raft_log_write of all servers: the second slowest disk of three decides."
      - alert: TribuneRpcErrors
        expr: rate(consul_rpc_request_error[5m]) > 0.05 * rate(consul_rpc_request[5m]) and rate(consul_rpc_request[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "more than 5 % of the calls to {{ $labels.instance }} end with an error"
          description: "The log of the server tells which."

  - name: tribune-agents
    rules:
      - alert: TribuneClientCallsFail
        expr: sum by (job, instance) (rate(consul_client_rpc_failed[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "calls of {{ $labels.instance }} to the servers fail"
          description: "No server answers it: network, TLS or tokens."
      - alert: TribuneClientRateLimited
        expr: increase(consul_client_rpc_exceeded[10m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} reaches limits.rpc_rate"
          description: "Some client of this agent asks without pause; consul_api_http_count tells the endpoint."
      - alert: TribuneGossipDegraded
        expr: consul_memberlist_health_score >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot keep up with gossip"
          description: "Its probes fail or come late: starved of CPU, or UDP 8301 does not get through."
      - alert: TribuneMembersFlap
        expr: sum by (instance) (increase(consul_serf_member_flap[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "members leave and come back"
          description: "tribune members names them."
      - alert: TribuneMembersFail
        expr: sum by (job) (increase(consul_serf_member_failed{network="lan"}[10m])) > 0
        labels: { severity: info }
        annotations:
          summary: "a member failed"
          description: "tribune members -status=failed names it."
      - alert: TribuneSyncDenied
        expr: sum by (instance) (increase({__name__=~"consul_acl_blocked_.+"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} may not register what it runs"
          description: "Its agent token or the token of a service lacks node:write or service:write (docs/security.md)."
      - alert: TribuneCertificateEnds
        expr: consul_agent_tls_cert_expiry < 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: "a certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: "Renew it (docs/tls.md), then tribune reload. What has ended is refused by everybody who verifies it."
      - alert: TribuneMeshRootEnds
        expr: min by (job) (consul_mesh_active_signing_ca_expiry) < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the authority of the mesh ends in {{ $value | humanizeDuration }}"
          description: "All certificates that it has signed end with it: tribune connect ca roots, connect ca rotate (docs/mesh.md)."
      - alert: TribuneMemoryGrows
        expr: predict_linear(consul_runtime_alloc_bytes[6h], 86400) > 4 * consul_runtime_alloc_bytes
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "memory of {{ $labels.instance }} will be four times as much tomorrow"
          description: "consul_state_kv_entries and consul_rpc_queries_blocking tell who asks for it."
