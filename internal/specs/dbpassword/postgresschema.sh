# shellcheck shell=sh
# Prints the schema of each database, and the rows of the tables whose names match the argument. The output is the same
# as long as these are.
set -e
export PGUSER="${POSTGRES_USER:-${PGUSER:-postgres}}" PGPASSWORD="${POSTGRES_PASSWORD:-}" PGCONNECT_TIMEOUT=5

query() { psql --no-psqlrc --no-password --no-align --tuples-only --set=ON_ERROR_STOP=1 "$@"; }

databases=$(query -c 'SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate ORDER BY 1' template1)
while IFS= read -r PGDATABASE; do
	export PGDATABASE
	schema=$(pg_dump --no-password --schema-only --lock-wait-timeout=2000)

	# The key in the lines \restrict and \unrestrict is random.
	printf '%s\n' "$PGDATABASE" "$schema" | sed '/^\\[a-z]*restrict /d'
	query --set=tables="$1" <<'SQL'
SELECT format('SELECT t::text FROM %s AS t ORDER BY 1 LIMIT 100000', oid::regclass) FROM pg_class
WHERE relkind = 'r' AND relpersistence <> 't' AND relname ~* :'tables' ORDER BY 1 \gexec
SQL
done <<END
$databases
END
