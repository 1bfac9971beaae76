#!/usr/bin/env bash
# Prints what tests could leave behind on this machine, one thing a line, sorted.
set -euo pipefail
shopt -s nullglob

# The tests make cgroups of their own at the top of each hierarchy; what other
# programs make below theirs meanwhile is not ours. With cgroup v2 there is one.
depth=2
[ ! -f /sys/fs/cgroup/cgroup.controllers ] || depth=1

{
	ip -o link | awk -F': ' '{sub(/@.*/, "", $2); print "link " $2}'
	# The first `ip netns add` on a machine mounts /run/netns on itself, for all later users.
	awk '$2 != "/run/netns" {print "mount " $2}' /proc/self/mounts
	find /sys/fs/cgroup -mindepth $depth -maxdepth $depth -type d 2>/dev/null | sed 's/^/cgroup /'
	pgrep -a -f 'skep|containerd-shim' | grep -v 'test.sh\|inventory.sh\|make\|pgrep' | awk '{print "process " $2, $3, $4}' || true
	for path in /run/netns/* /var/lib/skep-test-* /run/skep*; do echo "file $path"; done
} | sort
