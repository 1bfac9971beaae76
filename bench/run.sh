#!/usr/bin/env bash
# run.sh [NAME]: runs one measurement, or all that the table in docs/reference/benchmarks.md needs and writes
# that table and the README's; `list` lists them. Called by `make bench`.
#
# The peers are Docker, etcd, HAProxy and nginx from the packages of Debian 13 and Traefik from conda-forge,
# unpacked below .cache/bench and never installed or started on this system: they run only inside the
# bench's own hosts and network namespaces. These are read from the environment:
#   SKEP=FILE    measure this binary instead of a fresh build
#   PEER=no      measure skep alone
#   PEER=FILE    measure beside another build of skep instead of Docker
#   DOCKER=FILE  measure the command line (cli, commands) beside this docker command,
#                without the peer
#   TRAEFIK=FILE measure the gateway beside this Traefik, by its absolute path
#   RUNS=N       instead of the measurement's own number of runs
#   DISKS=DIR    where the hosts' disks lie (/var/lib); /dev/shm for a machine whose
#                own disk is busy
#   PREPARE=yes  make what the bench needs, and end there: for another machine
#   SETTLE=SEC   how long to wait at most for a quiet machine before each run (3)
set -euo pipefail
cd "$(dirname "$0")/.."
work=$PWD/.cache/bench
mkdir -p "$work"
CGO_ENABLED=0 go -C bench build -ldflags '-s -w' -o "$work/bench" .
name=${1:-}
[ "$name" != list ] || exec "$work/bench" list

if [ "$(id -u)" != 0 ]; then
	echo "The bench makes network namespaces and containers: run it as root." >&2
	exit 1
fi
if [ -z "${SKEP:-}" ]; then
	make -s build >&2
	SKEP=$PWD/bin/skep
fi
scripts/deps.sh hosts chromium dns filesystems firewalls node registry sdks ssh systemd

# The image of the tasks: busybox, and the bench's own end inside a container.
CGO_ENABLED=0 go -C bench build -trimpath -ldflags '-s -w' -o "$work/inside" ./inside
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
mkdir -p "$root/bin" "$root/etc" "$root/tmp"
cp "$work/inside" "$root/bin/bench"
cp "$(command -v busybox)" "$root/bin/busybox"
for applet in sh sleep true; do ln "$root/bin/busybox" "$root/bin/$applet"; done
echo root:x:0:0:root:/:/bin/sh >"$root/etc/passwd"
# A registry that refuses at once: Docker asks it for each task it starts.
scripts/pack-image.sh "$root" "$work/image.tar" 2026-01-01T00:00:00Z "$(dpkg --print-architecture)" \
	'{"Cmd":["sleep","3600"],"Env":["PATH=/bin"],"StopSignal":"SIGKILL"}' 127.0.0.1:1/bench:1

[ -z "${PREPARE:-}" ] || exit 0

[[ -n $name && $name != throughput ]] || CGO_ENABLED=0 go -C bench build -o "$work/tunnel" ./tunnel
if [[ -z ${PEER:-}${DOCKER:-} && $name != gateway && $name != gateway-release && $name != request-search && $name != data* && $name != stack-copy && $name != promotion ]] || [ "$name" = etcd ] || [ "$name" = throughput ]; then
	bench/peer.sh "$work/peer"
fi
[[ -n ${PEER:-} || -n $name && $name != compose ]] || scripts/build-clients.sh plugins
[[ $name != generated && $name != promotion ]] || scripts/generate-projects.sh >&2
[[ $name != data-pass* && $name != data-latency && $name != stack-copy ]] || images/build.sh postgres >&2
if [ -z "$name" ] || [ "$name" = gateway ]; then
	bench/peer.sh "$work/proxies" proxies
	# Debian has no Traefik.
	if [[ -z ${TRAEFIK:-} && ! -x $work/traefik/bin/traefik ]] && command -v micromamba >/dev/null; then
		micromamba create -q -y -p "$work/traefik" -c conda-forge traefik=3.7.1 >&2
	fi
fi
if [ "$name" = gateway-release ]; then
	bench/peer.sh "$work/proxies" proxies
	if [ ! -x "$work/bench-1.3.0" ]; then
		mkdir "$root/release"
		git archive 2af86d42 | tar -x -C "$root/release"
		CGO_ENABLED=0 go -C "$root/release/bench" build -ldflags '-s -w' -o "$work/bench-1.3.0" .
	fi
fi
SKEP=$SKEP "$work/bench" ${name:+"$name"}
