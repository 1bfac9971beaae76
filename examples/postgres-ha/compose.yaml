# PostgreSQL on three nodes, which survives the loss of any one. README.md has the commands.
name: pg

x-common: &common
  build: image
  init: true
  networks: [cluster]

x-member: &member
  replicas: 3
  endpoint_mode: dnsrr
  placement: {max_replicas_per_node: 1}
  update_config: {parallelism: 1, order: stop-first}

x-health: &health
  interval: 15s
  timeout: 10s
  start_period: 24h # a new member copies the whole database first
  start_interval: 2s

x-client: &client
  <<: *common
  environment: {PGHOST: proxy, PGDATABASE: postgres}
  secrets: [admin_password]

# A check fails, and so alerts, when its problem lasts 300 seconds. A reboot or an update takes less.
x-check: &check
  labels:
    skep.schedule: "*/10 * * * *"
    skep.secret.env: PGPASSWORD=admin_password

services:
  # etcd has the lease of the primary, and the list of standbys that may replace it.
  etcd:
    <<: *common
    command: [start-etcd]
    hostname: "etcd-{{.Task.Slot}}"
    volumes: ["etcd:/data"]
    # Closes a connection after 13 seconds without an answer. A member that was cut off would otherwise rejoin only at
    # TCP's next retransmission, up to two minutes after its return.
    sysctls: {net.ipv4.tcp_retries2: 5}
    healthcheck:
      <<: *health
      test: [CMD, curl, -fsS, "http://127.0.0.1:2379/health"]
    deploy:
      <<: *member
      labels:
        skep.keep-data: "true"
        skep.unready.grace: 10m

  # Do not add skep.backup: it freezes the primary, which then loses its lease.
  db:
    <<: *common
    command: [start-patroni]
    hostname: "db-{{.Task.Slot}}"
    depends_on:
      etcd: {condition: service_healthy}
    env_file: [s3.env]
    environment:
      RESTORE: ${RESTORE:-}
    secrets: [admin_password, replication_password, app_password, backup_passphrase, s3_secret]
    volumes: ["db:/data"]
    shm_size: 256m
    stop_grace_period: 2m
    healthcheck:
      <<: *health
      # Updates and reboots wait for this: the member leads, or it streams and can take over.
      test: curl -fsS http://127.0.0.1:8008/read-only-quorum | grep -Eq '"(primary|streaming)"'
    deploy:
      <<: *member
      labels:
        skep.keep-data: "true"
        skep.unready.grace: 10m
        skep.secret.env: "PATRONI_SUPERUSER_PASSWORD=admin_password,PATRONI_REPLICATION_PASSWORD=replication_password,\
          PGBACKREST_REPO1_CIPHER_PASS=backup_passphrase,PGBACKREST_REPO1_S3_KEY_SECRET=s3_secret"

  # The proxy leads to the primary. No other service is in the network of the applications.
  proxy:
    <<: *common
    command: [haproxy, -W, -f, /etc/haproxy.cfg]
    environment:
      NETWORK: ${COMPOSE_PROJECT_NAME}_cluster
    networks: [cluster, clients]
    healthcheck:
      <<: *health
      test: [CMD, curl, -fsS, "http://127.0.0.1:8404/ready"]
      retries: 40 # outlasts a failover
    deploy:
      mode: global
      update_config: {order: start-first}

  backup:
    <<: *client
    command: [on-primary, pgbackrest backup --type=full]
    deploy:
      restart_policy: {condition: on-failure, delay: 5m, max_attempts: 2}
      labels:
        skep.schedule: "0 3 * * *"
        skep.secret.env: PGPASSWORD=admin_password

  check-standbys:
    <<: *client
    command: [check, standbys, "300"]
    deploy: *check

  check-archive:
    <<: *client
    command: [check, archive, "300"]
    deploy: *check

  # The settings for `skep service run pg_tools COMMAND`.
  tools:
    <<: *common
    command: [psql]
    env_file: [s3.env]
    environment: {PGHOST: proxy, PGDATABASE: app}
    secrets: [admin_password, backup_passphrase, s3_secret]
    logging: {driver: none} # keeps dumps out of the logs
    deploy:
      replicas: 0
      labels:
        skep.secret.env: "PGPASSWORD=admin_password,\
          PGBACKREST_REPO1_CIPHER_PASS=backup_passphrase,PGBACKREST_REPO1_S3_KEY_SECRET=s3_secret"

networks:
  cluster:
  clients:

volumes:
  etcd: {name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"}
  db: {name: "${COMPOSE_PROJECT_NAME}_db-{{.Task.Slot}}"}

secrets:
  admin_password: {file: secrets/admin_password}
  replication_password: {file: secrets/replication_password}
  app_password: {file: secrets/app_password}
  backup_passphrase: {file: secrets/backup_passphrase}
  s3_secret: {file: secrets/s3_secret}
