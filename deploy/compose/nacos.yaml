# One node in place of nacos/nacos-server; see docs/en/operate/containers.md.
#   docker compose -f deploy/compose/nacos.yaml up -d --wait
#   docker compose -f deploy/compose/nacos.yaml exec nacos cat admin.password
name: ss-govern-nacos
services:
  nacos:
    hostname: nacos
    image: ss-govern
    build: ../..
    restart: unless-stopped
    stop_grace_period: 60s
    environment:
      SS_GOVERN_NACOS_PORT: 8848
      SS_GOVERN_NACOS_HOST: 0.0.0.0
      # Whoever reaches the port may register, and read all configuration except secret items.
      # If your applications log in, replace this line by the next two.
      SS_GOVERN_NACOS_ANONYMOUS_ROLES: registrar,config-reader
      # SS_GOVERN_ACCESS_APP_USER: nacos
      # SS_GOVERN_ACCESS_APP_PASSWORD: ${NACOS_PASSWORD:?}
      # Replace this line by TLS if you publish a port on another address than 127.0.0.1.
      SS_GOVERN_LISTEN_TRUSTED_NETWORK: "true"
      SS_GOVERN_BACKUP_DIR: /var/lib/ss-govern-backups
      # For `docker compose exec nacos ss-govern ...`.
      SS_GOVERN_TOKEN_FILE: /var/lib/ss-govern/admin.token
    ports: ["127.0.0.1:8848:8848", "127.0.0.1:9848:9848", "127.0.0.1:7421:7421"]
    volumes: ["data:/var/lib/ss-govern", "backups:/var/lib/ss-govern-backups"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
volumes:
  data:
  backups:
