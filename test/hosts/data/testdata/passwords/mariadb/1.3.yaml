# What `skep stack add mariadb` of release 1.3 wrote.
services:
  mariadb:
    image: mariadb:11.8
    environment:
      MARIADB_DATABASE: app
      MARIADB_USER: app
      MARIADB_PASSWORD: ${MARIADB_PASSWORD:?}
      MARIADB_ROOT_PASSWORD: ${MARIADB_PASSWORD:?}
      MARIADB_ROOT_HOST: localhost
    volumes:
      - mariadb-data:/var/lib/mysql
    healthcheck:
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]
    restart: unless-stopped
    deploy:
      labels:
        skep.backup: "0 3 * * *"
volumes:
  mariadb-data: {}
x-skep:
  generate:
    - MARIADB_PASSWORD
