# Three persistent voters and any number of replicas on one machine, for development. Their ports are published on
# loopback only.
#
#   docker build --tag headcount:0.2.0 .
#   (umask 077; echo "CLUSTER_KEY=$(docker run --rm headcount:0.2.0 keygen)" >examples/deploy/.env)   # once
#   docker compose --file examples/deploy/compose.yaml up --wait
#   redis-cli -p 6379 -a local-password SADD lobby alice
#   redis-cli -p 6380 --user game -a local-game-password SMEMBERS lobby
#   docker compose --file examples/deploy/compose.yaml up --wait --scale replica=5
#
# The dashboard is at http://127.0.0.1:7948/, with the token local-dashboard-token.
name: headcount

x-node: &node
  image: headcount:0.2.0
  restart: unless-stopped
  # This name resolves to all running containers, including those that are not healthy yet.
  networks: { default: { aliases: [headcount] } }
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
  HEADCOUNT_ADVERTISE: auto
  HEADCOUNT_SEEDS: headcount:7946
  HEADCOUNT_KEYS: ${CLUSTER_KEY:?create the file .env with the command at the top of compose.yaml}
  HEADCOUNT_HTTP: 0.0.0.0:7948
  HEADCOUNT_HTTP_TOKEN: ${HTTP_TOKEN:-local-dashboard-token}
  HEADCOUNT_RESP_LISTEN: 0.0.0.0:6379
  HEADCOUNT_RESP_PASSWORD: ${RESP_PASSWORD:-local-password}
  HEADCOUNT_RESP_ACL_FILE: /etc/headcount/users.acl
  # All nodes act as one Redis. In local mode, a client could miss a write at another node.
  HEADCOUNT_RESP_MODE: primary
  # With fixed voters, every acknowledged write is on two disks. The first start needs all three nodes, then any two.
  HEADCOUNT_VOTERS: a,b,c
  # With it, /ready fails on a node that loses the majority.
  HEADCOUNT_CLUSTER_SIZE: "3"

services:
  # A voter needs a name and a volume that outlast its container.
  a:
    <<: *node
    environment:
      <<: *settings
      HEADCOUNT_NAME: a
      HEADCOUNT_DATA_DIR: /var/lib/headcount
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:7948:7948"]
    volumes: ["data-a:/var/lib/headcount"]
  b:
    <<: *node
    environment:
      <<: *settings
      HEADCOUNT_NAME: b
      HEADCOUNT_DATA_DIR: /var/lib/headcount
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:7949:7948"]
    volumes: ["data-b:/var/lib/headcount"]
  c:
    <<: *node
    environment:
      <<: *settings
      HEADCOUNT_NAME: c
      HEADCOUNT_DATA_DIR: /var/lib/headcount
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:7950:7948"]
    volumes: ["data-c:/var/lib/headcount"]
  # A replica is named after its host name, which is its container's ID, and loads the data from its peers.
  replica:
    <<: *node
    environment: *settings
    deploy: { replicas: 0 }
    # Replicas stop before the voters, so that the last node to stop has a volume.
    depends_on: [a, b, c]
    # Docker chooses the host's port: `docker compose port --index 2 replica 6379` prints it.
    ports: ["127.0.0.1::6379"]

configs:
  users: { file: ./users.acl }

volumes:
  data-a:
  data-b:
  data-c:
