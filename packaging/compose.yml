# Three servers, a client agent for this host, and Registrator, which registers containers that have
# published ports.
# Start with: docker compose -f packaging/compose.yml up
#
# For evaluation only: gossip, RPC and HTTP are unencrypted. See docs/security.md for production.
x-server: &server
  image: tribune
  networks: [tribune]
  environment: &server-environment
    CONSUL_LOCAL_CONFIG: |
      server = true
      bootstrap_expect = 3
      bind_addr = "{{ GetInterfaceIP \"eth0\" }}"
      client_addr = "0.0.0.0"
      retry_join = ["server-1", "server-2", "server-3"]
  restart: unless-stopped

services:
  server-1:
    <<: *server
    command: [agent, -node=server-1]
    volumes: ["server-1:/consul/data"]
    ports: ["127.0.0.1:8510:8500"]
  server-2:
    <<: *server
    command: [agent, -node=server-2]
    volumes: ["server-2:/consul/data"]
  server-3:
    <<: *server
    command: [agent, -node=server-3]
    volumes: ["server-3:/consul/data"]

  # Client agent for programs on this host: HTTP on 8500, DNS on 8600.
  agent:
    image: tribune
    command: [agent, -node=host]
    networks: [tribune]
    volumes: ["agent:/consul/data"]
    environment:
      CONSUL_LOCAL_CONFIG: |
        bind_addr = "{{ GetInterfaceIP \"eth0\" }}"
        client_addr = "0.0.0.0"
        retry_join = ["server-1", "server-2", "server-3"]
    ports: ["127.0.0.1:8500:8500", "127.0.0.1:8600:8600/udp", "127.0.0.1:8600:8600/tcp"]
    depends_on: [server-1, server-2, server-3]
    restart: unless-stopped

  # Registers and deregisters containers with published ports through the agent's HTTP API.
  registrator:
    image: gliderlabs/registrator:latest
    command: [-cleanup, -internal, "consul://agent:8500"]
    networks: [tribune]
    volumes: ["/var/run/docker.sock:/tmp/docker.sock:ro"]
    depends_on:
      agent:
        condition: service_healthy
    restart: unless-stopped

  # Example service, available as redis.service.consul.
  redis:
    image: redis:7
    networks: [tribune]
    expose: ["6379"]
    depends_on: [registrator]

networks:
  tribune:

volumes:
  server-1:
  server-2:
  server-3:
  agent:
