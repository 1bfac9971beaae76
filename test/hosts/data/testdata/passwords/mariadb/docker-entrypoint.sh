#!/bin/sh
# Like the official image, it reads its variables only if there is no database. Root needs its password on the socket too.
set -eu
[ "$1" = mariadbd ] || exec "$@"
data=/var/lib/mysql

if [ "$(id -u)" = 0 ]; then
	chown mysql:mysql $data
	exec setpriv --reuid mysql --regid mysql --clear-groups "$0" "$@"
fi

quoted() { printf "'%s'" "$(printf %s "$1" | sed "s/[\\\\']/\\\\&/g")"; }

if [ ! -d $data/mysql ]; then
	mariadb-install-db --auth-root-authentication-method=normal --skip-test-db >/dev/null
	health=$(cat /proc/sys/kernel/random/uuid)
	printf '[mariadb-client]\nuser=healthcheck\npassword=%s\n' "$health" >$data/.my-healthcheck.cnf
	mariadbd --bootstrap <<END
FLUSH PRIVILEGES;
SET NAMES utf8mb4;
DELETE FROM mysql.global_priv WHERE User = 'root' AND Host != 'localhost';
ALTER USER root@localhost IDENTIFIED BY $(quoted "$MARIADB_ROOT_PASSWORD");
CREATE USER healthcheck@localhost IDENTIFIED BY '$health';
CREATE DATABASE $MARIADB_DATABASE;
GRANT ALL ON $MARIADB_DATABASE.* TO $MARIADB_USER IDENTIFIED BY $(quoted "$MARIADB_PASSWORD");
END
fi
exec "$@"
