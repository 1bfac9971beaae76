# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# postgres-official and postgres-official-17: stand-ins for the official postgres:18 and postgres:19, with the programs of
# PostgreSQL 15 and 17. They have its volume, variables and first start, and dash as sh. They also have the trusted
# extension pg_trgm, and log all statements, so that tests find passwords in them.
# shellcheck source=images/postgres.sh
. "$here/postgres.sh"
tag=18
[ "$major" = 15 ] || tag=19

put "$pg/lib/pg_trgm.so"
tools cut df du cp od tr sync rmdir
rm "$dst/usr/bin/sh" "$dst/usr/bin/start-postgres"
rm -r "${src:?}"/{bin,sbin,lib,lib64}
fetch "$suite" dash coreutils
put /usr/bin/dash /usr/bin/cksum
ln -s dash "$dst/usr/bin/sh"

rmdir "$dst/var/lib/postgresql/data"
chmod 1777 "$dst/var/lib/postgresql"
mkdir "$dst/docker-entrypoint-initdb.d"

install -D /dev/stdin "$dst/usr/local/bin/docker-entrypoint.sh" <<'SCRIPT'
#!/bin/sh
# Reads its variables and runs the files of the first start only if there is no database. It trusts only local clients.
set -eu
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"

if [ "$(id -u)" = 0 ]; then
	mkdir -p "$PGDATA" /run/postgresql
	chown postgres:postgres "$PGDATA" /run/postgresql
	chmod 700 "$PGDATA"
	exec start-stop-daemon -S -c postgres:postgres -p /nonexistent -x "$0" -- "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
	superuser=${POSTGRES_USER:-postgres}
	database=${POSTGRES_DB:-$superuser}
	printf '%s\n' "$POSTGRES_PASSWORD" >/run/postgresql/password
	initdb --auth=trust --username="$superuser" --pwfile=/run/postgresql/password --encoding=UTF8 --locale=C --no-sync
	echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
	printf '%s\n' "listen_addresses = '*'" 'jit = off' 'log_statement = all' >>"$PGDATA/postgresql.conf"

	pg_ctl --wait -o '-c listen_addresses=' start
	[ "$database" = postgres ] || psql -U "$superuser" -c "CREATE DATABASE $database" postgres
	for file in /docker-entrypoint-initdb.d/*.sql; do
		[ ! -e "$file" ] || psql -U "$superuser" -v ON_ERROR_STOP=1 -f "$file" "$database"
	done
	pg_ctl --wait stop
fi
exec "$@"
SCRIPT

tags=postgres:$tag
config='{"Entrypoint":["docker-entrypoint.sh"],"Cmd":["postgres"],"ExposedPorts":{"5432/tcp":{}},"StopSignal":"SIGINT",
"Volumes":{"/var/lib/postgresql":{}},
"Env":["PGDATA=/var/lib/postgresql/'$tag'/docker","PATH='$pg'/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}'
