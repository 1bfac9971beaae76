# shellcheck shell=sh
# Dumps the database in the image of the old version, or loads that dump in the image of the new one. The service is
# stopped, and the servers here have no port. The result stays in $work until postgres.sh puts it in place.
set -e
stage=$1 from=$2 to=$3
shift 3
[ "${1:-}" != postgres ] || shift

root=${PGDATA%/*/docker}
old=$root/$from/docker
work=$root/skep-upgrade
new=$work/$to/docker
export PGHOST="$work" PGPORT=5432 PGDATABASE=postgres PGOPTIONS='-c statement_timeout=0'
unset PGHOSTADDR

# serve OPTION... starts a server, and waits until it accepts connections.
serve() {
	PGUSER=$(cat "$work/superuser")
	export PGUSER

	postgres "$@" -c listen_addresses= -c port=5432 -c unix_socket_directories="$work" -c hba_file="$work/hba" \
		-c log_statement=none -c log_min_duration_statement=-1 -c log_checkpoints=off -c synchronous_commit=local &
	server=$!
	until pg_isready -q; do
		kill -0 $server
		sleep 1
	done
}

stop() {
	kill -INT $server
	wait $server
}

dump() {
	rm -rf "$work"
	mkdir -m 700 "$work"
	echo 'local all all trust' >"$work/hba"

	# The new cluster needs the same first role, which owns the catalogs.
	echo "COPY (SELECT rolname FROM pg_authid WHERE oid = 10) TO '$work/superuser'" |
		postgres --single "$@" -D "$old" -c exit_on_error=on template1 >/dev/null

	serve "$@" -D "$old"
	pg_dumpall --quote-all-identifiers --file="$work/dump"
	stop

	# Each start of the old server changes this file.
	cksum <"$old/global/pg_control" >"$work/control"
}

load() {
	# shellcheck disable=SC2086 # it has several options
	initdb $POSTGRES_INITDB_ARGS --username="$(cat "$work/superuser")" --auth=trust --no-sync -D "$new" >/dev/null
	cp "$old"/*.conf "$new"
	serve "$@" -D "$new" -c fsync=off -c archive_mode=off

	# The first role exists already. Roles come before the first database, whose rows must stay as they are.
	role=$(sed 's|[^[:alnum:]_]|[&]|g' "$work/superuser")
	{ LC_ALL=C sed "1,/^\\\\connect /{/^CREATE ROLE \"$role\";\$/d;}" "$work/dump" && rm "$work/dump"; } |
		psql -X -q -v ON_ERROR_STOP=1 >/dev/null
	[ ! -e "$work/dump" ] # else psql has got only a part

	psql -XAtc 'SELECT datname FROM pg_database WHERE datallowconn' | while IFS= read -r name; do
		PGDATABASE=$name psql -Xqc ANALYZE
	done
	stop

	initdb --sync-only -D "$new" >/dev/null
	echo "$from" >"$work/$to/from"
	sync "$work/control" "$work/$to/from" "$work/$to" "$work" "$root"
}

case $stage in
dump) dump "$@" ;;
load) load "$@" ;;
*) exit 2 ;;
esac
