#!/usr/bin/env bash
# What CI runs: the checks, the packages that need containers, several hosts. Whatever the
# tests leave on the machine fails the run.
set -euo pipefail
cd "$(dirname "$0")/.."

# The tests make cgroups of their own at the top of each hierarchy; what other
# programs make below theirs meanwhile is not ours. With cgroup v2 there is one.
depth=2
[ ! -f /sys/fs/cgroup/cgroup.controllers ] || depth=1

inventory() { # what tests could leave behind, one thing a line
	ip -o link | awk -F': ' '{sub(/@.*/, "", $2); print "link " $2}'
	ls /run/netns 2>/dev/null | sed 's/^/netns /'
	# The first `ip netns add` on a machine mounts /run/netns on itself, for all later users.
	awk '$2 != "/run/netns" {print "mount " $2}' /proc/self/mounts
	find /sys/fs/cgroup -mindepth $depth -maxdepth $depth -type d 2>/dev/null | sed 's/^/cgroup /'
	pgrep -a -f 'skep|containerd-shim' | grep -v "test.sh\|make\|pgrep" | awk '{print "process " $2, $3, $4}' || true
	ls -d /var/lib/skep-test-* /run/skep* 2>/dev/null | sed 's/^/folder /' || true
}

# What an earlier run that was killed may have left. A fleet's name ends with the
# process that it is for.
for fleet in /var/lib/skep-test-*; do
	[ -d "$fleet" ] && ! [ -d "/proc/${fleet##*-}" ] && SKEP_MACHINES=$fleet bin/skep machine rm -f --all
done
before=$(inventory | sort)

# For the test that a build for another architecture embeds the programs of that one.
other=arm64
[ "$(go env GOHOSTARCH)" != arm64 ] || other=amd64
make --no-print-directory runtime GOARCH=$other

scripts/check.sh
make --no-print-directory images
go test -p 1 -count=1 -timeout 20m ./cmd/... ./internal/{node/{build,engine,runtime,image,network,volume},front/{httpapi,cli},machine,daemon,whoami}/...
go test -p 1 -count=1 -timeout 40m ./test/...

left=$(comm -13 <(echo "$before") <(inventory | sort))
if [ -n "$left" ]; then
	printf 'The tests left this on the machine:\n%s\n' "$left" >&2
	exit 1
fi
echo "Nothing left on the machine."
