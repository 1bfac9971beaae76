# shellcheck shell=sh
# Completes an upgrade, sets the password in an existing database, and then runs its arguments. The server in single-user
# mode has no socket and asks for no password. It gets the options of the real one, which may decide what happens to the WAL.
set -e
trap 'exit 1' INT TERM

# text prints an SQL expression for a string.
text() {
	hex=$(printf %s "$1" | od -An -v -tx1 | tr -d ' \n')
	echo "convert_from(decode('${hex:?}', 'hex'), getdatabaseencoding())"
}

set_password() {
	while [ "$1" != postgres ]; do shift; done
	shift

	role=$(text "${POSTGRES_USER:-${PGUSER:-postgres}}")
	password=$(text "$POSTGRES_PASSWORD")
	docker-entrypoint.sh postgres --single "$@" -c exit_on_error=on -c default_transaction_read_only=off \
		-c synchronous_commit=local -c log_min_messages=fatal -c log_min_error_statement=panic -c log_error_verbosity=terse \
		-c pg_stat_statements.track=none template1 >/dev/null <<END
DO \$\$ BEGIN IF EXISTS (SELECT FROM pg_roles WHERE rolname = $role) THEN \
EXECUTE format('ALTER ROLE %I PASSWORD %L', $role, $password); END IF; END \$\$
END
}

refuse() {
	echo "$*" >&2
	exit 1
}

# take_upgrade puts the files that upgrade.sh has loaded in place. It can be repeated after a power cut.
take_upgrade() {
	from=$(cat "$loaded/from")
	if [ -d "$root/$from" ]; then
		[ "$(cksum <"$root/$from/docker/global/pg_control")" = "$(cat "$work/control")" ] ||
			refuse "PostgreSQL $from has run since its dump, so the upgrade is out of date"
		mkdir -p "$root/replaced"
		mv "$root/$from" "$root/replaced/"
	fi

	mkdir -p "$PGDATA"
	rmdir "$PGDATA"
	mv "$loaded/docker" "$PGDATA"
	sync "$root" "$root/replaced" "$root/$version"
}

: "${POSTGRES_PASSWORD:?}"

# From version 18 on, each major version has a folder of its own in the volume.
root=${PGDATA%/*/docker}
if [ "$root" != "$PGDATA" ]; then
	version=${PGDATA#"$root"/}
	version=${version%/docker}
	work=$root/skep-upgrade
	loaded=$work/$version

	if [ ! -s "$PGDATA/PG_VERSION" ] && [ -s "$loaded/from" ]; then take_upgrade; fi

	for other in "$root"/*/docker "$root"/replaced/*/docker; do
		if [ ! -s "$PGDATA/PG_VERSION" ] && [ -s "$other/PG_VERSION" ]; then
			refuse "PostgreSQL $version does not start empty, since the volume has a database in $other"
		fi
	done
	rm -rf "$work"
fi

if [ -s "$PGDATA/PG_VERSION" ] && [ ! -e "$PGDATA/standby.signal" ] && [ ! -e "$PGDATA/recovery.signal" ]; then
	set_password "$@"
fi
exec "$@"
