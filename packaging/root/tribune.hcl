# Tribune agent configuration, in the same HCL or JSON format as Consul's. The agent loads all .hcl and .json files in this
# directory in lexical order. Validate a change with
#     tribune validate /etc/tribune.d
# and apply it with `systemctl reload tribune` (services, checks, watches, log level, ...) or a restart (everything else).
#
# The defaults run a single persistent server that listens only on loopback. Start it with
#     systemctl enable --now tribune

datacenter = "dc1"
data_dir = "/var/lib/tribune"

# A single-server cluster. For three servers, set `bootstrap_expect = 3` and retry_join on each. For
# a client agent, set `server = false` and remove bootstrap_expect.
server = true
bootstrap_expect = 1

# The address for cluster traffic. To use a routable one, such as {{ GetPrivateIP }}, also open the
# firewall: `ufw allow tribune` or `firewall-cmd --add-service=tribune`.
bind_addr = "127.0.0.1"

# The address for the HTTP API (8500) and DNS (8600).
client_addr = "127.0.0.1"

# The web UI, served with the HTTP API at http://127.0.0.1:8500/ui/.
ui_config {
  enabled = true
}

# Members to join at startup. The agent retries until one responds; only then is the unit `active`.
#retry_join = ["server-1.example.net", "server-2.example.net", "server-3.example.net"]

# The gossip encryption key, which must be the same on all members. Generate it with `tribune
# keygen`.
#encrypt = "..."

# Logs go to the journal. If you set a file, the agent rotates it and logrotate compresses and
# expires old files.
#log_file = "/var/log/tribune/"

# Script checks run in the unit's sandbox. To relax it, see
# /usr/share/doc/tribune/examples/systemd/.
#enable_local_script_checks = true
