# A three-node test cluster on this machine, set up by `cluster init` as on machines:
#   docker compose -f deploy/compose/three-nodes.yaml up -d --wait
#   docker compose -f deploy/compose/three-nodes.yaml exec node-1 ss-govern cluster status
#
# Clients connect to each node at its advertised address. All nodes therefore share one container's
# network, so that 127.0.0.1 works both between nodes and from the host. A client in another
# container also needs `network_mode: service:network`.
name: ss-govern-cluster

# Only `setup` builds the image, and the other services use it.
x-node: &node
  image: ss-govern
  pull_policy: never
  restart: unless-stopped
  # A node that stops hands its shards over first.
  stop_grace_period: 60s
  network_mode: service:network
  depends_on:
    network: {condition: service_started}
    setup: {condition: service_completed_successfully}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  SS_GOVERN_CONFIG: /etc/ss-govern/cluster.toml
  SS_GOVERN_TOKEN_FILE: /etc/ss-govern/admin.token
  SS_GOVERN_TLS_CA: /etc/ss-govern/ca.pem
  SS_GOVERN_CLUSTER_PEERS: 127.0.0.1:7420,127.0.0.1:7430,127.0.0.1:7440

services:
  network:
    image: ss-govern
    pull_policy: never
    restart: unless-stopped
    entrypoint: [sleep, infinity]
    init: true
    healthcheck: {disable: true}
    ports:
      - 127.0.0.1:7420:7420
      - 127.0.0.1:7421:7421
      - 127.0.0.1:7430:7430
      - 127.0.0.1:7431:7431
      - 127.0.0.1:7440:7440
      - 127.0.0.1:7441:7441
      - 127.0.0.1:4317:4317
      - 127.0.0.1:4318:4318
      # For the gateway, add 127.0.0.1:8080:8080, and pass `--profile gateway`.

  setup:
    image: ss-govern
    build: ../..
    command: cluster init --compose /etc/ss-govern --out /var/lib/ss-govern --gateway
    volumes: ["shared:/etc/ss-govern", "operator:/var/lib/ss-govern"]

  node-1:
    <<: *node
    environment:
      <<: *environment
      SS_GOVERN_NODE_NAME: node-1
      SS_GOVERN_LISTEN_ADVERTISE: 127.0.0.1:7420
      SS_GOVERN_TELEMETRY_START: always
    volumes: ["shared:/etc/ss-govern:ro", "node-1:/var/lib/ss-govern", "backups:/var/lib/ss-govern-backups"]

  node-2:
    <<: *node
    environment:
      <<: *environment
      SS_GOVERN_NODE_NAME: node-2
      SS_GOVERN_LISTEN_ADVERTISE: 127.0.0.1:7430
      SS_GOVERN_LISTEN_PORT: 7430
      SS_GOVERN_HTTP_PORT: 7431
      SS_GOVERN_SERVER: 127.0.0.1:7430
    volumes: ["shared:/etc/ss-govern:ro", "node-2:/var/lib/ss-govern", "backups:/var/lib/ss-govern-backups"]

  node-3:
    <<: *node
    environment:
      <<: *environment
      SS_GOVERN_NODE_NAME: node-3
      SS_GOVERN_LISTEN_ADVERTISE: 127.0.0.1:7440
      SS_GOVERN_LISTEN_PORT: 7440
      SS_GOVERN_HTTP_PORT: 7441
      SS_GOVERN_SERVER: 127.0.0.1:7440
    volumes: ["shared:/etc/ss-govern:ro", "node-3:/var/lib/ss-govern", "backups:/var/lib/ss-govern-backups"]

  gateway:
    <<: *node
    profiles: [gateway]
    command: gateway --host 0.0.0.0 --port 8080
    environment:
      SS_GOVERN_SERVER: 127.0.0.1:7420,127.0.0.1:7430,127.0.0.1:7440
      SS_GOVERN_TOKEN_FILE: /etc/ss-govern/gateway.token
      SS_GOVERN_TLS_CA: /etc/ss-govern/ca.pem
    volumes:
      - {type: volume, source: operator, target: /etc/ss-govern, read_only: true, volume: {subpath: gateway}}

volumes:
  shared:
  operator:
  backups:
  node-1:
  node-2:
  node-3:
