#!/bin/sh
# Like the official image, it reads its variables only if there is no database, and trusts only local clients.
set -eu
[ "$1" = postgres ] || exec "$@"

if [ "$(id -u)" = 0 ]; then
	mkdir -p "$PGDATA" /run/postgresql
	chown postgres:postgres "$PGDATA" /run/postgresql
	chmod 700 "$PGDATA"
	exec start-stop-daemon -S -c postgres:postgres -p /nonexistent -x "$0" -- "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
	printf '%s\n' "$POSTGRES_PASSWORD" >/run/postgresql/password
	initdb --auth=trust --username="$POSTGRES_USER" --pwfile=/run/postgresql/password --encoding=UTF8 --locale=C --no-sync
	echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
	printf '%s\n' "listen_addresses = '*'" 'jit = off' 'log_statement = all' >>"$PGDATA/postgresql.conf"
fi
exec "$@"
