# promtool test rules packaging/monitoring/alerts_test.yml
rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: three healthy servers raise no alerts
    interval: 1m
    input_series:
      - { series: 'up{job="tribune",instance="a"}', values: "1x60" }
      - { series: 'consul_server_isLeader{job="tribune",instance="a"}', values: "1x60" }
      - { series: 'consul_server_isLeader{job="tribune",instance="b"}', values: "0x60" }
      - { series: 'consul_server_isLeader{job="tribune",instance="c"}', values: "0x60" }
      - { series: 'consul_autopilot_healthy{job="tribune",instance="a"}', values: "1x60" }
      - { series: 'consul_autopilot_healthy{job="tribune",instance="b"}', values: "0x60" }
      - { series: 'consul_autopilot_failure_tolerance{job="tribune",instance="a"}', values: "1x60" }
      - { series: 'consul_autopilot_failure_tolerance{job="tribune",instance="b"}', values: "0x60" }
      - { series: 'consul_members_servers{job="tribune",instance="a"}', values: "3x60" }
      - { series: 'consul_members_servers{job="tribune",instance="b"}', values: "3x60" }
      - { series: 'consul_raft_state_candidate{job="tribune",instance="a"}', values: "1x60" }
      - { series: 'consul_raft_last_index{job="tribune",instance="a"}', values: "100000+10x60" }
      - { series: 'consul_raft_applied_index{job="tribune",instance="a"}', values: "100000+10x60" }
      - { series: 'consul_raft_applied_index{job="tribune",instance="b"}', values: "99990+10x60" }
      - { series: 'consul_raft_log_write_sum{job="tribune",instance="a"}', values: "0+120x60" }
      - { series: 'consul_raft_log_write_count{job="tribune",instance="a"}', values: "0+60x60" }
      - { series: 'consul_raft_commitTime_sum{job="tribune",instance="a"}', values: "0+300x60" }
      - { series: 'consul_raft_commitTime_count{job="tribune",instance="a"}', values: "0+60x60" }
      - { series: 'consul_raft_leader_lastContact{job="tribune",instance="a",quantile="0.9"}', values: "95x60" }
      - { series: 'consul_client_rpc_failed{job="tribune",instance="a"}', values: "3x60" }
      - { series: 'consul_client_rpc_exceeded{job="tribune",instance="a"}', values: "0x60" }
      - { series: 'consul_rpc_request{job="tribune",instance="a"}', values: "0+600x60" }
      - { series: 'consul_rpc_request_error{job="tribune",instance="a"}', values: "0+6x60" }
      - { series: 'consul_memberlist_health_score{job="tribune",instance="a"}', values: "0x60" }
      - { series: 'consul_agent_tls_cert_expiry{job="tribune",instance="a"}', values: "31536000-60x60" }
      - { series: 'consul_runtime_alloc_bytes{job="tribune",instance="a"}', values: "50000000+1000x60" }
    promql_expr_test:
      - expr: count(ALERTS) or vector(0)
        eval_time: 60m
        exp_samples: [{ labels: "{}", value: 0 }]

  - name: an agent stops responding
    interval: 1m
    input_series:
      - { series: 'up{job="tribune",instance="a"}', values: "1x5 0x10" }
    alert_rule_test:
      - { alertname: TribuneDown, eval_time: 5m, exp_alerts: [] }
      - alertname: TribuneDown
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: tribune, instance: a, severity: critical }
            exp_annotations:
              summary: "a is not responding"
              description: "Scraping /v1/agent/metrics fails. Check systemctl status tribune and journalctl -u tribune."

  - name: no leader, then two leaders
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="tribune",instance="a"}', values: "1x5 0x5 1x10" }
      - { series: 'consul_server_isLeader{job="tribune",instance="b"}', values: "0x11 1x10" }
    promql_expr_test:
      - expr: ALERTS{alertname="TribuneNoLeader",alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - { labels: '{__name__="ALERTS",alertname="TribuneNoLeader",alertstate="firing",job="tribune",severity="critical"}', value: 1 }
      - expr: ALERTS{alertname="TribuneTwoLeaders",alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - { labels: '{__name__="ALERTS",alertname="TribuneTwoLeaders",alertstate="firing",job="tribune",severity="critical"}', value: 1 }

  - name: one of three servers is gone, elections repeat
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="tribune",instance="a"}', values: "1x30" }
      - { series: 'consul_autopilot_healthy{job="tribune",instance="a"}', values: "0x30" }
      - { series: 'consul_autopilot_failure_tolerance{job="tribune",instance="a"}', values: "0x30" }
      - { series: 'consul_members_servers{job="tribune",instance="a"}', values: "3x30" }
      - { series: 'consul_raft_state_candidate{job="tribune",instance="a"}', values: "0+1x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TribuneServerUnhealthy"}', value: 1 }
          - { labels: '{alertname="TribuneNoFailureTolerance"}', value: 1 }
          - { labels: '{alertname="TribuneElections"}', value: 1 }

  - name: a replica diverges and is replaced
    interval: 1m
    input_series:
      - { series: 'consul_raft_replica_mismatches{job="tribune",instance="a"}', values: "0x5 1x5 0x5" }
      - { series: 'consul_raft_replica_mismatches{job="tribune",instance="b"}', values: "0x5 1x5 0x5" }
    alert_rule_test:
      - { alertname: TribuneReplicaDiverged, eval_time: 4m, exp_alerts: [] }
      - alertname: TribuneReplicaDiverged
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: tribune, severity: critical }
            exp_annotations:
              summary: "the servers do not have the same state"
              description: "Run tribune health to identify the server. See docs/operations.md on diverged replicas."
      - { alertname: TribuneReplicaDiverged, eval_time: 15m, exp_alerts: [] }

  - name: a single server has no tolerance to lose
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="tribune",instance="a"}', values: "1x30" }
      - { series: 'consul_autopilot_failure_tolerance{job="tribune",instance="a"}', values: "0x30" }
      - { series: 'consul_members_servers{job="tribune",instance="a"}', values: "1x30" }
    promql_expr_test:
      - expr: ALERTS{alertname="TribuneNoFailureTolerance"}
        eval_time: 20m
        exp_samples: []

  - name: a slow disk, slow writes, a lagging and unresponsive follower
    interval: 1m
    input_series:
      - { series: 'consul_raft_log_write_sum{job="tribune",instance="a"}', values: "0+6000x40" }
      - { series: 'consul_raft_log_write_count{job="tribune",instance="a"}', values: "0+60x40" }
      - { series: 'consul_raft_commitTime_sum{job="tribune",instance="a"}', values: "0+30000x40" }
      - { series: 'consul_raft_commitTime_count{job="tribune",instance="a"}', values: "0+60x40" }
      - { series: 'consul_raft_last_index{job="tribune",instance="a"}', values: "100000x40" }
      - { series: 'consul_raft_applied_index{job="tribune",instance="a"}', values: "100000x40" }
      - { series: 'consul_raft_applied_index{job="tribune",instance="b"}', values: "50000x40" }
      - { series: 'consul_raft_leader_lastContact{job="tribune",instance="a",quantile="0.9"}', values: "700x40" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TribuneSlowDisk",instance="a"}', value: 1 }
          - { labels: '{alertname="TribuneSlowWrites",instance="a"}', value: 1 }
          - { labels: '{alertname="TribuneServerBehind",instance="b"}', value: 1 }
          - { labels: '{alertname="TribuneFollowersSilent",instance="a"}', value: 1 }

  - name: failed, rate-limited and denied RPCs, and flapping members
    interval: 1m
    input_series:
      - { series: 'consul_client_rpc_failed{job="tribune",instance="w"}', values: "0+60x40" }
      - { series: 'consul_client_rpc_exceeded{job="tribune",instance="w"}', values: "0+60x40" }
      - { series: 'consul_acl_blocked_service_registration{job="tribune",instance="w"}', values: "0+1x40" }
      - { series: 'consul_memberlist_health_score{job="tribune",instance="w"}', values: "5x40" }
      - { series: 'consul_serf_member_flap{job="tribune",instance="w",network="lan"}', values: "0+2x40" }
      - { series: 'consul_serf_member_failed{job="tribune",instance="w",network="lan"}', values: "0+2x40" }
      - { series: 'consul_rpc_request{job="tribune",instance="w"}', values: "0+600x40" }
      - { series: 'consul_rpc_request_error{job="tribune",instance="w"}', values: "0+300x40" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TribuneClientCallsFail"}', value: 1 }
          - { labels: '{alertname="TribuneClientRateLimited"}', value: 1 }
          - { labels: '{alertname="TribuneSyncDenied"}', value: 1 }
          - { labels: '{alertname="TribuneGossipDegraded"}', value: 1 }
          - { labels: '{alertname="TribuneMembersFlap"}', value: 1 }
          - { labels: '{alertname="TribuneMembersFail"}', value: 1 }
          - { labels: '{alertname="TribuneRpcErrors"}', value: 1 }

  - name: a certificate that expires within a week, and one that does not
    interval: 1m
    input_series:
      - { series: 'consul_agent_tls_cert_expiry{job="tribune",instance="w"}', values: "600000-60x40" }
      - { series: 'consul_agent_tls_cert_expiry{job="tribune",instance="x"}', values: "700000-60x40" }
      - { series: 'consul_mesh_active_signing_ca_expiry{job="tribune",instance="s1"}', values: "2592060-60x40" }
      - { series: 'consul_mesh_active_signing_ca_expiry{job="other",instance="s1"}', values: "2600000-60x40" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TribuneCertificateEnds",instance="w"}', value: 1 }
          - { labels: '{alertname="TribuneMeshRootEnds"}', value: 1 }
