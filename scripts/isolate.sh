#!/usr/bin/env bash
# isolate.sh RESULTS COMMAND…: runs tests with their own processes, network, cgroups, /tmp, /run and /dev, and fails if
# they leave something there. So they depend on no setting of this machine, reach no other, and do not see another run.
# The directory RESULTS stays visible to them.
set -euo pipefail
shopt -s nullglob
self=$(realpath "$0")

# hierarchies prints the directory, type and options of each mounted cgroup hierarchy.
hierarchies() { findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS; }

# inherit_cpuset DIRECTORY lets a new group of cgroup v1 take processes.
inherit_cpuset() {
	[ -e "$1/tasks" ] && [ -e "$1/cpuset.cpus" ] || return 0
	cat "$1/../cpuset.cpus" >"$1/cpuset.cpus"
	cat "$1/../cpuset.mems" >"$1/cpuset.mems"
}

# remove_run NAME removes the cgroups and files of a run. Its processes and mounts have ended with its namespaces.
remove_run() {
	local state
	for state in /sys/fs/cgroup/freezer/"$1"/**/freezer.state; do echo THAWED >"$state"; done
	hierarchies | while read -r dir _; do
		[ ! -d "$dir/$1" ] || find "$dir/$1" -depth -type d -exec rmdir {} +
	done
	rm -rf --one-file-system "/var/tmp/$1"
}

outside() {
	local dir code=0
	shopt -s globstar

	for dir in /var/tmp/skep-tests-*; do # of runs that were killed; the name ends with the process
		[ -d "/proc/${dir##*-}" ] || remove_run "${dir##*/}"
	done

	run=skep-tests-$$
	trap 'remove_run $run' EXIT
	mkdir -p "/var/tmp/$run"/{tmp,fleets,dev} /var/lib/skep-test
	hierarchies | while read -r dir _; do
		mkdir "$dir/$run"
		inherit_cpuset "$dir/$run"
	done

	(
		hierarchies | while read -r dir _; do echo "$dir/$run/cgroup.procs"; done >"/var/tmp/$run/groups"
		while read -r file; do echo $BASHPID >"$file"; done <"/var/tmp/$run/groups"
		exec unshare --mount --net --pid --ipc --uts --cgroup --fork --kill-child --mount-proc \
			tini-static -g -- "$self" --inside "/var/tmp/$run" "$@"
	) || code=$?
	return $code
}

# mount_sys shows this run's network interfaces and cgroups in /sys.
mount_sys() {
	local dir type options mounted
	mounted=$(hierarchies)
	umount -R -l /sys
	mount -t sysfs sysfs /sys
	[[ $mounted = "/sys/fs/cgroup "* ]] || mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup

	while read -r dir type options; do
		mkdir -p "$dir"
		mount -t "$type" -o "$options" "$type" "$dir"
	done <<<"$mounted"

	# With cgroup v2, a group that passes controllers on cannot have processes itself.
	if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
		mkdir /sys/fs/cgroup/init
		echo 1 >/sys/fs/cgroup/init/cgroup.procs
		echo $$ >/sys/fs/cgroup/init/cgroup.procs
		sed -E 's/[a-z_]+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
	fi
}

# mount_dev DIRECTORY fills a directory with devices in their usual modes, and makes it /dev.
mount_dev() {
	mount -t tmpfs -o mode=755 tmpfs "$1"
	(
		cd "$1"
		mkdir net pts shm
		for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 fuse:10:229 net/tun:10:200; do
			IFS=: read -r name major minor <<<"$device"
			mknod -m 666 "$name" c "$major" "$minor"
		done
		mknod -m 644 kmsg c 1 11
		mknod -m 660 loop-control c 10 237
		for n in {0..127}; do mknod -m 660 "loop$n" b 7 "$n"; done
		find /dev -maxdepth 1 -type b ! -name 'loop*' -exec cp -a -t . {} + # for limits on the I/O of a disk

		mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts pts
		mount -t tmpfs -o mode=1777 tmpfs shm
		ln -s pts/ptmx /proc/self/fd .
		ln -s fd/0 stdin
		ln -s fd/1 stdout
		ln -s fd/2 stderr
	)
	umount -R -l /dev
	mount --move "$1" /dev
}

# mount_tmp DIRECTORY RESULTS makes a directory /tmp. The clone and the caches stay visible if they are in the machine's /tmp.
mount_tmp() {
	local path
	chmod 1777 "$1"
	for path in "$2" "$PWD" "$HOME" $(go env GOCACHE GOMODCACHE GOROOT); do
		[[ $path = /tmp/* ]] || continue
		mkdir -p "$1/${path#/tmp/}"
		mount --rbind "$path" "$1/${path#/tmp/}"
	done
	mount --rbind "$1" /tmp
	unset TMPDIR
}

# inventory prints what tests could leave behind, one thing a line, sorted.
inventory() {
	local path
	{
		ip -o link | awk -F': ' '{sub(/@.*/, "", $2); print "link " $2}'
		findmnt -rn -o TARGET | awk '$1 != "/run/netns" {print "mount " $1}' # `ip netns add` mounts that on itself
		hierarchies | while read -r path _; do find "$path" -mindepth 1 -maxdepth 1 -type d -printf 'cgroup %p\n'; done
		pgrep -a -f 'skep|containerd-shim' | awk '!/isolate.sh|pgrep/ {print "process " $2, $3, $4}' || true
		for path in /run/netns/* /var/lib/skep-test/* /run/skep*; do echo "file $path"; done
	} | sort
}

# mount_run gives the run its own /run, into which /etc/resolv.conf may lead, and a name server that has no route.
mount_run() {
	local conf
	mount -t tmpfs -o mode=755 tmpfs /run
	mkdir -m 1777 /run/lock

	conf=$(realpath -m /etc/resolv.conf)
	[ -e "$conf" ] || install -D /dev/null "$conf"
	echo 'nameserver 192.0.2.53' >/run/resolv.conf
	mount --bind /run/resolv.conf "$conf"
}

inside() {
	local dir=$1 before left code=0
	mount_sys
	mount_dev "$dir/dev"
	mount_tmp "$dir/tmp" "$2"
	mount_run
	mount --bind "$dir/fleets" /var/lib/skep-test
	ip link set lo up
	cd "$PWD"

	before=$(inventory)
	"${@:3}" || code=$?

	left=$(inventory | comm -13 <(echo "$before") -)
	[ -z "$left" ] || printf '\nThe tests left this behind:\n%s\n' "$left" >&2
	[ -z "$left" ] || return 1
	return $code
}

if [ "$1" = --inside ]; then inside "${@:2}"; else outside "$@"; fi
