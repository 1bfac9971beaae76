#!/bin/bash
# guest-watch-backup.sh CGROUP runs in a guest during a backup. It prints when the cgroup is frozen, and from then on
# the OOM score, CPU weight and cgroup of restic.
exec 3<> <(:) # a read with a timeout waits without a new process, which is slow in an emulator
until [[ $(<"$1/cgroup.events") = *'frozen 1'* ]]; do read -rt 0.01 -u 3; done
echo frozen
while :; do
	pid=$(pgrep -of 'restic.* backup') && IFS=: read -r _ _ cgroup <"/proc/$pid/cgroup" && read -r score <"/proc/$pid/oom_score_adj" &&
		echo "restic score=$score weight=$(<"/sys/fs/cgroup$cgroup/cpu.weight") cgroup=$cgroup"
	read -rt 1 -u 3
done 2>/dev/null
