#!/bin/sh
# Installs conda-forge's builds of programs that the tests run and Debian lacks into .cache/clients/conda, some also as
# an image in images/NAME.tar. Without micromamba it does nothing, and the tests that need them are skipped.
# `make test-hosts` calls this.
set -eu
cd "$(dirname "$0")/.."
images="traefik=3.7.1 oauth2-proxy=7.15.1"
# An S3 server for backups (bin/weed), receivers of alerts, and a volume plugin.
programs="$images seaweedfs=4.18 mailpit=1.30.1 ntfy=2.21.0 rclone=1.73.3"
out=$(realpath -m .cache/clients/conda)
key=$(cat scripts/conda-programs.sh scripts/pack-image.sh | sha256sum)
[ "$(cat "$out/key" 2>/dev/null)" != "$key" ] || exit 0
if ! command -v micromamba >/dev/null; then
	echo "micromamba is not installed: the tests that need $programs will be skipped" >&2
	exit 0
fi
echo "installing $programs" >&2
rm -rf "$out"
# shellcheck disable=SC2086 # a word for each program
micromamba create -y -q -p "$out" --override-channels -c conda-forge $programs >&2
micromamba create -y -q -p "$out/older" --override-channels -c conda-forge rclone=1.72.1 >&2 # to upgrade from
micromamba create -y -q -p "$out/forge" --no-deps --override-channels -c conda-forge gitea=1.25.5 >&2 # with the git of the machine
ln -s ../forge/bin/gitea "$out/bin/gitea"

for program in $images; do
	name=${program%=*} root=$out/root
	install -d -m 755 "$root"
	install -d -m 1777 "$root/tmp"
	install -m 755 "$out/bin/$name" "$root"
	for loader in /lib64/ld-linux-*.so.* /lib/ld-linux-*.so.*; do # they need no library, but name the loader
		[ ! -e "$loader" ] || install -D -m 755 "$loader" "$root$loader"
	done
	scripts/pack-image.sh "$root" "$out/images/$name.tar" 2026-01-01T00:00:00Z "$(dpkg --print-architecture)" \
		'{"Entrypoint":["/'"$name"'"],"Env":["PATH=/"]}' "$name:latest" "$name:v${program#*=}"
	rm -r "$root"
done
printf '%s' "$key" >"$out/key"
