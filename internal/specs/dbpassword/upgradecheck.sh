# shellcheck shell=sh
# Runs in the image of the new version while the old server still runs, and fails if the upgrade cannot work.
set -e
from=$2 to=$3
root=${PGDATA%/"$to"/docker}
old=$root/$from/docker

refuse() {
	echo "$*" >&2
	exit 1
}

[ "$root" != "$PGDATA" ] || refuse "PGDATA is $PGDATA, and not the folder $to/docker of the official image"
[ -s "$old/PG_VERSION" ] || refuse "there is no database in $old"
[ ! -e "$old/standby.signal" ] || refuse "the database is a standby"
[ ! -e "$root/replaced/$from" ] || refuse "$root/replaced/$from is left from an earlier upgrade: remove it"
[ ! -e "$PGDATA/PG_VERSION" ] || refuse "$PGDATA has a database already"

# Files come and go while du reads them.
size=$(du -sk "$old/base" 2>/dev/null | cut -f1)
free=$(df -Pk "$root" | sed -n '$s/.* \([0-9][0-9]*\)  *[0-9]*% .*/\1/p')
[ "$free" -ge $((2 * size)) ] || refuse "the dump and the new files need about $((size / 512)) MiB, and $((free / 1024)) MiB are free"
