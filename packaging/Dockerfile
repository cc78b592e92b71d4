# Container image for the agent, built from the deb package:
#
#   packaging/build
#   docker build -f packaging/Dockerfile --build-arg DEB=target/package/out/tribune_0.1.0_amd64.deb -t tribune .
#   docker run -d --net=host -v tribune:/consul/data tribune agent -server -bootstrap-expect=1 -bind=127.0.0.1
FROM debian:bookworm-slim
ARG DEB
COPY ${DEB} /tmp/tribune.deb
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates /tmp/tribune.deb \
    && rm -rf /var/lib/apt/lists/* /tmp/tribune.deb \
    # Use the same directories and command name as Consul's image. The agent creates data
    # directories that only it can read.
    && install -d -o tribune -g tribune -m 750 /consul /consul/data /consul/config \
    && ln -s /usr/bin/tribune /usr/local/bin/consul
COPY packaging/docker-entrypoint /usr/local/bin/docker-entrypoint

VOLUME ["/consul/data"]
# server RPC, gossip, HTTP, HTTPS, DNS; see docs/ports.md
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8501 8600 8600/udp
# On SIGTERM a client agent leaves the cluster and a server remains a member.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["docker-entrypoint", "health"]
# The entry point starts as root to fix the ownership of volumes, then runs the agent as `tribune`.
ENTRYPOINT ["docker-entrypoint"]
CMD ["agent", "-dev", "-client=0.0.0.0"]
