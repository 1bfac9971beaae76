#!/bin/bash
# Docker's virtual IPs and published ports need IPVS, which build machines often lack. This runs the
# benchmark in one stock Debian guest, where both engines have hosts in namespaces, and prints its
# tables. `make test-vm PART=ipvs` calls this. MANY is the number of services besides the measured
# one, HOSTS the number of hosts of each engine, and RUNS the number of samples of each figure.
# docs/reference/benchmarks.md explains how emulation affects them.
. "$(dirname "$0")/checks.sh"

bring() {
	PREPARE=yes SKEP=$PWD/bin/skep bench/run.sh ipvs || exit 1
	on 1 'modprobe -a ip_vs ip_vs_rr xt_ipvs br_netfilter vxlan overlay; mkdir -p bench/peer'
	local file
	for file in bench inside image.tar; do $vm put 1 ".cache/bench/$file" "/root/bench/$file"; done
	for file in skep skepd; do $vm put 1 "bin/$file" "/root/$file"; done
	on 1 'chmod +x skep skepd bench/bench bench/inside; for p in dockerd docker; do ln -sf $(command -v $p) bench/peer/; done'
}

compare() {
	local name
	for name in update-ipvs ipvs; do
		on 1 "SKEP=/root/skep SETTLE=0 RUNS=${RUNS:-3} MANY=${MANY:-5} HOSTS=${HOSTS:-1} bench/bench $name" || failed=1
	done
}

MEM=${MEM:-3072} $vm boot 1 || exit 1
for part in ${STEPS:-bring compare}; do $part; done
finish
