# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# sqlite: SQLite's shell, sqlite3.
fetch bookworm sqlite3 busybox-static
put /usr/bin/sqlite3
tools sh cat sleep ls mv rm echo seq
tags="sqlite:latest"
config='{"Cmd":["sqlite3"],"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}'
