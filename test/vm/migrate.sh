#!/bin/bash
# Moves a Docker swarm of two stock Debian guests to skep, back and again. Unlike the tests on hosts, this has systemd,
# Docker's routing mesh and its encrypted networks. `make test-vm PART=migrate` calls this.
. "$(dirname "$0")/laptop.sh"
run="skep migrate run --timeout 10m --packages $home/dist --key $home/release.pub ssh://root@a"

# says WORDS COMMANDS: runs them on the laptop. They must print the words.
says() {
	local said
	said=$(laptop "$2" 2>&1) && grep -q -- "$1" <<<"$said" && return
	tail -n 18 <<<"$said"
	return 1
}

start_docker() {
	$vm put "$1" .cache/images/busybox.tar /root/busybox.tar
	on "$1" "mkdir -p /etc/systemd/system/docker.service.d
		printf '[Service]\nEnvironment=DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1\n' >/etc/systemd/system/docker.service.d/offline.conf
		systemctl daemon-reload && systemctl -q enable --now docker.socket docker.service && docker load -q -i busybox.tar"
}

# web, on the manager, passes requests on to the virtual address of store, whose volume is on the worker.
on_docker() {
	local k
	for k in 1 2; do check "vm$k: Docker runs" 1 start_docker $k; done
	check 'a locked swarm' 1 on 1 'docker swarm init --autolock --dispatcher-heartbeat 1m --advertise-addr 10.99.0.1'
	check 'vm2 joins' 1 on 2 "docker swarm join --token $(on 1 docker swarm join-token -q worker) 10.99.0.1"
	check 'two services' 1 on 1 'docker network create -d overlay -o encrypted back && echo word | docker secret create word - &&
		create="docker service create -d --no-resolve-image --stop-signal KILL --network back" &&
		$create --name store --constraint node.hostname==vm2 --secret word --mount src=rows,dst=/v busybox sh -c "cp /run/secrets/word /v; httpd -f -h /v" &&
		$create --name web --constraint node.hostname==vm1 -p 8080:80 busybox nc -ll -p 80 -e nc store 80'
	serves docker
	check 'only its volume says where store runs' 1 on 1 'docker service update -d --constraint-rm node.hostname==vm2 store'
	check 'the update is over' 120 on 1 'docker service inspect -f {{.UpdateStatus}} store | grep -qv updating'
}

# serves ROW: adds a row, and reads all through the mesh of both nodes.
serves() {
	rows=${rows:-}$1
	check "the row $1 is written" 300 on 2 "docker exec \$(docker ps -qf name=store) sh -c 'printf $1 >>/v/rows'"
	check 'vm1 serves all rows' 120 is "$rows" get 1 8080/rows
	check 'vm2 serves them too' 60 is "$rows" get 2 8080/rows
	check 'and the secret' 60 is word get 2 8080/word
}

there_and_back() {
	check 'run' 1 says 'skep serves' "$run"
	serves skep
	check 'Docker does not start' 1 on 2 'systemctl start docker.socket docker.service; ! systemctl is-active -q docker.socket docker.service'
	check 'undo' 1 says 'Docker serves' 'skep migrate undo --timeout 10m ssh://root@a'
	serves back
}

for_good() {
	check 'run again' 1 says 'skep serves' "$run"
	check 'finish' 1 says 'vm2: you can purge' 'skep migrate finish ssh://root@a'
	check 'store stays with its data' 1 laptop 'skep -H ssh://root@a swarm update --keep-data'
	check 'vm2 loses its Docker directory' 1 on 2 'rm -rf /var/lib/docker; sync'
	$vm cut 2
	$vm boot 2
	check 'after a power cut, skep has the socket' 300 on 2 'docker version | grep -q skep && ! systemctl is-active -q docker.service'
	serves finished
}

(set -e && prepare_laptop) || exit 1
$vm boot 2 || exit 1
for part in ${STEPS:-on_docker there_and_back for_good}; do $part; done
finish
