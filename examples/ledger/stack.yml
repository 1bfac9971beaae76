# The reference application; README.md describes it. A new RELEASE updates all but the database.
x-php: &php
  image: php
  environment: {RELEASE: "${RELEASE:-1}"}
  secrets: [password]
  configs:
    - {source: db.php, target: /app/db.php}
    - {source: index.php, target: /app/index.php}
    - {source: worker.php, target: /app/worker.php}
    - {source: nightly.php, target: /app/nightly.php}

services:
  web:
    <<: *php
    ports: ["8070:80"]
    healthcheck:
      test: wget -qO- http://127.0.0.1/health | grep -q well
      interval: 10s
      start_period: 2m
      start_interval: 500ms
    deploy:
      replicas: ${REPLICAS:-2}
      update_config: {order: "${ORDER:-start-first}", parallelism: 2, monitor: 100ms}
      rollback_config: {parallelism: 2, monitor: 100ms}
      restart_policy: {delay: 1s}
  worker:
    <<: *php
    command: [php, /app/worker.php]
    stop_signal: SIGTERM
    deploy:
      update_config: {monitor: 100ms}
      restart_policy: {delay: 1s}
  nightly:
    <<: *php
    command: [php, /app/nightly.php]
    deploy:
      mode: replicated-job
      labels: {skep.schedule: "0 3 * * *"}
      restart_policy: {condition: none}
  db:
    image: mysql
    entrypoint: [sh, /db.sh]
    stop_grace_period: 3m
    secrets: [password]
    configs:
      - {source: db.sh, target: /db.sh}
      - {source: my.cnf, target: /etc/my.cnf}
    volumes: ["rows:/var/lib/mysql"]
    healthcheck:
      test: mariadb --user=health --execute='SELECT "well"' | grep -q well
      interval: 10s
      start_period: 3m
      start_interval: 1s
    deploy:
      placement: {constraints: ["node.hostname == ${DB_HOST:?name the node for the database}"]}
      update_config: {monitor: 100ms}
      restart_policy: {delay: 1s}

volumes:
  rows:
secrets:
  password: {file: ./password}
configs:
  db.php: {file: ./db.php}
  index.php: {file: ./index.php}
  worker.php: {file: ./worker.php}
  nightly.php: {file: ./nightly.php}
  db.sh: {file: ./db.sh}
  my.cnf: {file: ./my.cnf}
