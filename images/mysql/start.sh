#!/bin/sh
# Makes the database and the users that the environment asks for, the first time, and
# becomes the server.
set -eu
data=/var/lib/mysql
quoted() { printf "'%s'" "$(printf %s "$1" | sed "s/[\\\\']/\\\\&/g")"; }

first() { # what a new database begins with; the server wants a statement a line
	root=$(quoted "$MYSQL_ROOT_PASSWORD")
	echo "ALTER USER root@localhost IDENTIFIED BY $root;"
	echo "CREATE USER root@'%' IDENTIFIED BY $root;"
	echo "GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;"
	echo "CREATE USER health@localhost;"
	[ -z "${MYSQL_DATABASE:-}" ] || echo "CREATE DATABASE \`$MYSQL_DATABASE\`;"
	[ -n "${MYSQL_USER:-}" ] || return 0
	echo "CREATE USER $(quoted "$MYSQL_USER")@'%' IDENTIFIED BY $(quoted "${MYSQL_PASSWORD:-}");"
	[ -z "${MYSQL_DATABASE:-}" ] || echo "GRANT ALL ON \`$MYSQL_DATABASE\`.* TO $(quoted "$MYSQL_USER")@'%';"
}

if [ "$1" = mariadbd ]; then
	shift
	set -- mariadbd --user=mysql --bind-address=0.0.0.0 "$@"
	if [ ! -d "$data/mysql" ]; then
		if [ -z "${MYSQL_ROOT_PASSWORD:=}${MYSQL_ALLOW_EMPTY_PASSWORD:-}" ]; then
			echo "A new database needs MYSQL_ROOT_PASSWORD, or MYSQL_ALLOW_EMPTY_PASSWORD=yes" >&2
			exit 1
		fi
		chown mysql:mysql "$data"
		mariadb-install-db --user=mysql --datadir="$data" --skip-test-db >/dev/null
		(umask 077 && first >/run/mysqld/first.sql)
		chown mysql:mysql /run/mysqld/first.sql
		set -- "$@" --init-file=/run/mysqld/first.sql
	fi
fi
exec "$@"
