# shellcheck shell=sh
# Runs its arguments, and has the server set the passwords in an existing database. It executes the file of statements
# before it accepts a connection, and needs no password for that.
set -e

# text prints an SQL expression for a string in quotes.
text() {
	hex=$(printf %s "$1" | od -An -v -tx1 | tr -d ' \n')
	echo "QUOTE(_utf8mb4 x'${hex:?}')"
}

# alter USER PASSWORD HOST... prints the statements for the accounts of a user.
alter() {
	if [ -z "$1" ] || [ -z "$2" ]; then return; fi
	user=$(text "$1")
	password=$(text "$2")
	shift 2

	for host; do
		echo "EXECUTE IMMEDIATE CONCAT('ALTER USER IF EXISTS ', $user, '@', $(text "$host"), ' IDENTIFIED BY ', $password);"
	done
}

: "${MARIADB_PASSWORD:?}"
data=/var/lib/mysql
[ -d $data/mysql ] || exec "$@"

file=$(mktemp)
{
	echo "SET NAMES utf8mb4, sql_mode = '', sql_log_off = 1, sql_log_bin = 0;"
	alter "$MARIADB_USER" "$MARIADB_PASSWORD" "${MARIADB_USER_HOST:-%}"
	alter root "$MARIADB_ROOT_PASSWORD" localhost "${MARIADB_ROOT_HOST:-%}"

	# A dump of all databases also brings the former password of the image's health check.
	if [ -r $data/.my-healthcheck.cnf ]; then
		alter healthcheck "$(sed -n 's/^password=//p' $data/.my-healthcheck.cnf)" localhost 127.0.0.1 ::1
	fi
} >"$file"
[ "$(id -u)" != 0 ] || chown mysql "$file"
exec "$@" --init-file="$file"
