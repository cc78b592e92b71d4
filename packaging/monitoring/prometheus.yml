# Example scrape configuration; agents need no extra settings. Use one job per datacenter, because
# the rules group by job.
rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tribune
    scrape_interval: 15s
    metrics_path: /v1/agent/metrics
    params:
      format: [prometheus]
    # with ACLs: a token with agent_prefix "" { policy = "read" }
    # authorization:
    #   credentials_file: /etc/prometheus/tribune.token
    static_configs:
      - targets: ["10.0.0.1:8500", "10.0.0.2:8500", "10.0.0.3:8500"]

  # Discovers catalog services through SRV records. The host's resolver must forward `consul.`
  # (docs/dns.md). Prometheus builds with consul_sd_configs can use that instead, with `server:
  # 127.0.0.1:8500`.
  - job_name: web
    dns_sd_configs:
      - names: [web.service.consul]
        type: SRV
        refresh_interval: 15s
