# One node, reachable only from this machine. Start it, and read the first admin's credentials:
#   docker compose -f deploy/compose/one-node.yaml up -d --wait
#   docker compose -f deploy/compose/one-node.yaml exec node cat admin.password admin.token
name: ss-govern
services:
  node:
    hostname: ss-govern
    image: ss-govern
    build: ../..
    restart: unless-stopped
    # The node takes up to 30 s to hand over and to close its log.
    stop_grace_period: 60s
    # If you map 4318 to another number, name that in SS_GOVERN_TELEMETRY_ADVERTISE_PORT.
    # With SS_GOVERN_TELEMETRY_PROCESSES=2, also map 4319 and 4320.
    ports: ["127.0.0.1:7420:7420", "127.0.0.1:7421:7421", "127.0.0.1:4317:4317", "127.0.0.1:4318:4318"]
    environment:
      # Replace this line by TLS if you publish a port on another address than 127.0.0.1.
      SS_GOVERN_LISTEN_TRUSTED_NETWORK: "true"
      SS_GOVERN_BACKUP_DIR: /var/lib/ss-govern-backups
      # For SkyWalking's agents, add "127.0.0.1:11800:11800" above, and uncomment this line.
      # SS_GOVERN_TELEMETRY_SKYWALKING_PORT: "11800"
    volumes: ["data:/var/lib/ss-govern", "backups:/var/lib/ss-govern-backups"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
volumes:
  data:
  backups:
