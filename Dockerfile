# The image of a standalone node. docs/guides/deploy/standalone-nodes.md explains how to run it.
#
#   docker build --tag headcount:0.2.0 .
#   (umask 077; echo "HEADCOUNT_KEYS=$(docker run --rm headcount:0.2.0 keygen)" >.env)   # once; copy it to the others
#   docker run --detach --restart unless-stopped --stop-timeout 30 --network host --env-file .env \
#     --volume headcount:/var/lib/headcount --env HEADCOUNT_DATA_DIR=/var/lib/headcount \
#     --env HEADCOUNT_LISTEN=0.0.0.0:7946 --env HEADCOUNT_ADVERTISE=auto \
#     --env HEADCOUNT_SEEDS=10.0.0.1:7946,10.0.0.2:7946,10.0.0.3:7946 headcount:0.2.0   # on each of these machines
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p headcount --features lua

FROM debian:bookworm-slim
# The certificates are for a rediss:// backend or import.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 7946 headcount \
    && useradd --uid 7946 --gid 7946 --no-create-home --shell /usr/sbin/nologin headcount \
    && install --directory --owner 7946 --group 7946 /var/lib/headcount
COPY --from=build /src/target/release/headcount /usr/local/bin/headcount
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 7946:7946
WORKDIR /var/lib/headcount
# The cluster, HTTP, and the Redis protocol.
EXPOSE 7946/tcp 7946/udp 7948/tcp 6379/tcp
ENTRYPOINT ["/usr/local/bin/headcount"]
CMD ["node", "--no-console"]
