#!/bin/sh
# The daemon of a machine whose data root is a small disk of its own, which can be
# filled. The disk is mounted in the machine alone, and goes with its power.
# --program=FILE names the skep to run; the other arguments are passed on to it.
# With --fs=ext4 or --fs=xfs the disk is larger and has a journal, as a server's; --size=SIZE sets its size.
set -e
for arg; do
	shift
	case $arg in
	--program=*) program=${arg#*=} ;;
	--fs=*) fs=${arg#*=} ;;
	--size=*) size=${arg#*=} ;;
	*) set -- "$@" "$arg" ;;
	esac
	[ "$last" != --data-root ] || data=$arg
	last=$arg
done
disk=$data.img
if [ ! -e "$disk" ]; then
	if [ -n "${fs:-}" ]; then
		truncate -s "${size:-16G}" "$disk.new"
		"mkfs.$fs" -q "$disk.new"
	else
		truncate -s 1G "$disk.new"
		mkfs.ext4 -q -m 0 -O ^has_journal "$disk.new"
	fi
	mv "$disk.new" "$disk"
fi
mountpoint -q "$data" || mount -o loop "$disk" "$data"
exec "$program" daemon "$@"
