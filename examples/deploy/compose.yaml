# Three persistent nodes on one machine, for development. Their ports are published on loopback only.
#
#   docker compose --file examples/deploy/compose.yaml up --build --wait
#   redis-cli -p 6379 -a local-password SADD lobby alice
#   redis-cli -p 6380 --user game -a local-game-password SMEMBERS lobby
#
# The dashboard is at http://127.0.0.1:7948/, with the token local-dashboard-token.
name: headcount

x-node: &node
  build: ../..
  restart: unless-stopped
  configs: [{ source: users, target: /etc/headcount/users.acl }]
  # On SIGTERM a node finishes its open calls and leaves gracefully.
  stop_grace_period: 30s
  healthcheck:
    # A pop fails unless the node is ready and has a majority. This list never exists, so no data changes.
    test: [CMD, headcount, ask, "127.0.0.1:7946", LPOP, "headcount:healthcheck"]
    interval: 5s
    start_period: 5m

x-settings: &settings
  HEADCOUNT_LISTEN: 0.0.0.0:7946
  HEADCOUNT_SEEDS: 172.29.46.11:7946,172.29.46.12:7946,172.29.46.13:7946
  HEADCOUNT_CLUSTER_SIZE: "3"
  HEADCOUNT_DATA_DIR: /var/lib/headcount
  HEADCOUNT_HTTP: 0.0.0.0:7948
  HEADCOUNT_HTTP_TOKEN: ${HTTP_TOKEN:-local-dashboard-token}
  HEADCOUNT_RESP_LISTEN: 0.0.0.0:6379
  HEADCOUNT_RESP_PASSWORD: ${RESP_PASSWORD:-local-password}
  HEADCOUNT_RESP_ACL_FILE: /etc/headcount/users.acl
  # All nodes act as one Redis. In local mode, a client could miss a write at another node.
  HEADCOUNT_RESP_MODE: primary
  # A crash or a partition loses no acknowledged write. The first start needs all three nodes, then any two.
  HEADCOUNT_HOME_REQUIRES: majority
  HEADCOUNT_VOTERS: a,b,c

services:
  a:
    <<: *node
    environment:
      <<: *settings
      HEADCOUNT_NAME: a
      HEADCOUNT_ADVERTISE: 172.29.46.11
    networks: { cluster: { ipv4_address: 172.29.46.11 } }
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:7948:7948"]
    volumes: ["data-a:/var/lib/headcount"]
  b:
    <<: *node
    environment:
      <<: *settings
      HEADCOUNT_NAME: b
      HEADCOUNT_ADVERTISE: 172.29.46.12
    networks: { cluster: { ipv4_address: 172.29.46.12 } }
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:7949:7948"]
    volumes: ["data-b:/var/lib/headcount"]
  c:
    <<: *node
    environment:
      <<: *settings
      HEADCOUNT_NAME: c
      HEADCOUNT_ADVERTISE: 172.29.46.13
    networks: { cluster: { ipv4_address: 172.29.46.13 } }
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:7950:7948"]
    volumes: ["data-c:/var/lib/headcount"]

# A node advertises an IP address, so each has a fixed one.
networks:
  cluster:
    ipam:
      config:
        - subnet: 172.29.46.0/24

configs:
  users: { file: ./users.acl }

volumes:
  data-a:
  data-b:
  data-c:
