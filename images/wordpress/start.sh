#!/bin/sh
# Becomes Apache; what the environment leaves open is as WordPress's own image has it.
export WORDPRESS_DB_HOST="${WORDPRESS_DB_HOST:-mysql}" WORDPRESS_DB_USER="${WORDPRESS_DB_USER:-root}"
export WORDPRESS_DB_PASSWORD="${WORDPRESS_DB_PASSWORD:-}" WORDPRESS_DB_NAME="${WORDPRESS_DB_NAME:-wordpress}"
# shellcheck source=/dev/null
. /etc/apache2/envvars
install -d "$APACHE_RUN_DIR"
install -d -o "$APACHE_RUN_USER" "$APACHE_LOCK_DIR"
rm -f "$APACHE_PID_FILE" # of a container that was killed
exec apache2 -D FOREGROUND
