#!/bin/sh
# Runs MariaDB with the password from the secret. The image's program start creates the database the first time.
MYSQL_PASSWORD=$(cat /run/secrets/password)
export MYSQL_PASSWORD MYSQL_ROOT_PASSWORD="$MYSQL_PASSWORD" MYSQL_USER=ledger MYSQL_DATABASE=ledger
exec start mariadbd
