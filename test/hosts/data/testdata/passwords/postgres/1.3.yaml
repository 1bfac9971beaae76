# What `skep stack add postgres` of release 1.3 wrote.
services:
  postgres:
    image: postgres:18
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?}
    volumes:
      - postgres-data:/var/lib/postgresql
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=app]
    restart: unless-stopped
    deploy:
      labels:
        skep.backup: "0 3 * * *"
volumes:
  postgres-data: {}
x-skep:
  generate:
    - POSTGRES_PASSWORD
