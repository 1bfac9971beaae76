# shellcheck shell=sh
# Sets the password in an existing database, and then runs its arguments. The server in single-user mode has no socket
# and asks for no password. It gets the options of the real one, which may decide what happens to the WAL.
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

	role=$(text "${POSTGRES_USER:-postgres}")
	password=$(text "$POSTGRES_PASSWORD")
	docker-entrypoint.sh postgres --single "$@" -c exit_on_error=on -c default_transaction_read_only=off \
		-c synchronous_commit=local -c log_min_messages=fatal -c log_min_error_statement=panic -c log_error_verbosity=terse \
		-c pg_stat_statements.track=none template1 >/dev/null <<END
DO \$\$ BEGIN IF EXISTS (SELECT FROM pg_roles WHERE rolname = $role) THEN \
EXECUTE format('ALTER ROLE %I PASSWORD %L', $role, $password); END IF; END \$\$
END
}

: "${POSTGRES_PASSWORD:?}"
if [ -s "$PGDATA/PG_VERSION" ] && [ ! -e "$PGDATA/standby.signal" ] && [ ! -e "$PGDATA/recovery.signal" ]; then
	set_password "$@"
fi
exec "$@"
