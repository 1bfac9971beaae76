services:
  web:
    build: web
    secrets: [db_password]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/health"]
      start_period: 30s
      start_interval: 1s
    deploy:
      replicas: 3
      update_config: {order: start-first, parallelism: 0}
      labels:
        skep.http.host: shop.example.com
        skep.http.port: 8080
  db:
    image: redis:8.0
    command: [sh, -c, 'exec redis-server --appendonly yes --requirepass "$$(cat /run/secrets/db_password)"']
    secrets: [db_password]
    volumes: ["data:/data"]
    deploy:
      labels:
        skep.backup: "0 3 * * *"
secrets:
  db_password:
    file: db_password
volumes:
  data:
