#!/bin/sh
# Runs MariaDB. After the stop signal it keeps its volume for as many seconds as the file stop-time says, once.
# The file tasks records when each task began and ended to use the volume.
data=/var/lib/mysql
MYSQL_PASSWORD=$(cat /run/secrets/password)
export MYSQL_PASSWORD MYSQL_ROOT_PASSWORD="$MYSQL_PASSWORD" MYSQL_USER=ledger MYSQL_DATABASE=ledger

echo "begin $(hostname)" >>$data/tasks
start mariadbd &
server=$!
trap 'sleep "$(cat $data/stop-time 2>/dev/null || echo 0)"; rm -f $data/stop-time; kill $server; wait $server' TERM
wait $server
echo "end $(hostname)" >>$data/tasks
