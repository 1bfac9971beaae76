#!/usr/bin/env bash
# peer.sh DIR: unpacks the programs that skep is measured beside, and all that they need, from the
# packages of Debian 13 into DIR. Nothing is installed, so nothing is started. DIR/dockerd, DIR/docker,
# DIR/ctr, DIR/etcd and DIR/haproxy start them with their own parts, whatever else the system has.
# `peer.sh DIR proxies` does the same for DIR/haproxy, DIR/nginx and DIR/wrk, and `peer.sh DIR docker SUITE`
# for the Docker of a release of Debian alone, which the tests of `skep migrate` use.
set -euo pipefail
dir=$1 suite=${3:-trixie}
[ "$(cat "$dir/suite" 2>/dev/null)" != "$suite" ] || exit 0

packages=(docker.io docker-cli docker-buildx etcd-server haproxy) programs=(ctr docker dockerd etcd haproxy)
[ "${2:-}" != proxies ] || packages=(haproxy nginx wrk) programs=(haproxy nginx wrk)
[ "${2:-}" != docker ] || packages=(docker.io) programs=(docker dockerd)
[ "${2:-}" != docker ] || [ "$suite" = bookworm ] || packages+=(docker-cli)

echo "Fetching ${packages[*]} from Debian's packages" >&2
rm -rf "$dir"
mkdir -p "$dir"/apt/{state/lists,cache/archives}/partial "$dir/root"
: >"$dir/apt/installed"
# This system's mirror, but no package of this system.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Origin: Debian' | head -n 1)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:?this system has no packages of Debian} $suite main" >"$dir/apt/sources"
get() {
	apt-get -qq -o Dir::Etc::sourcelist="$dir/apt/sources" -o Dir::Etc::sourceparts=/dev/null -o Dir::State="$dir/apt/state" \
		-o Dir::State::status="$dir/apt/installed" -o Dir::Cache="$dir/apt/cache" -o APT::Sandbox::User=root "$@" >&2
}
get update
get -y --no-install-recommends --download-only install "${packages[@]}" patchelf
for p in "$dir"/apt/cache/archives/*.deb; do dpkg-deb -x "$p" "$dir/root"; done
rm -rf "$dir/apt"

# A program for which this system is too old, or has too little, gets the libraries beside it. The proxies
# always do, so that they have the same OpenSSL.
lib=$(echo "$dir"/root/usr/lib/*-linux-gnu)
loader=$(echo "$lib"/ld-linux-*.so.*)
mkdir "$dir/bin"
for p in "$dir"/root/usr/{bin/{docker,containerd,ctr,containerd-shim-runc-v2,etcd,wrk},sbin/{dockerd,docker-proxy,runc,haproxy,nginx},lib*/docker/cli-plugins/docker-buildx}; do
	[ -f "$p" ] || continue
	[[ $(ldd "$p" 2>&1) != *'not found'* && ${2:-} != proxies ]] || "$loader" --library-path "$lib" "$dir/root/usr/bin/patchelf" \
		--set-interpreter "$loader" --force-rpath --set-rpath "$lib" "$p"
	ln -s "$p" "$dir/bin/"
done
for program in "${programs[@]}"; do
	printf '#!/bin/sh\nexport PATH=%s:$PATH\nexec %s "$@"\n' "$dir/bin" "$program" >"$dir/$program"
	chmod 755 "$dir/$program"
done
echo "$suite" >"$dir/suite"
