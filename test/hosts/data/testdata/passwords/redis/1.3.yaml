# What `skep stack add redis` of release 1.3 wrote.
services:
  redis:
    image: redis:8
    command: [redis-server, --appendonly, "yes", --requirepass, "${REDIS_PASSWORD:?}"]
    environment:
      REDISCLI_AUTH: ${REDIS_PASSWORD:?}
    volumes:
      - redis-data:/data
    healthcheck:
      test: redis-cli ping | grep -q PONG
    restart: unless-stopped
    deploy:
      labels:
        skep.backup: "0 3 * * *"
volumes:
  redis-data: {}
x-skep:
  generate:
    - REDIS_PASSWORD
