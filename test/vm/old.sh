#!/bin/bash
# Tests a stock Debian 11 guest with its own kernel, 5.10: services with published ports work, and
# missing kernel features are reported. `make test-vm PART=old` calls this.
export SUITE=bullseye
. "$(dirname "$0")/checks.sh"

# A task sees the client's address, and its replies return through the node that received the request.
service() {
	check 'swarm init' 1 on 1 'docker swarm init --advertise-addr 10.99.0.1'
	on 1 'docker network create -d overlay inner' >/dev/null
	check 'a service with a published port starts' 1 on 1 'docker service create --name web --replicas 2 --network inner -p 8080:80 skep/whoami'
	check 'its port answers from outside' 60 answers
	check 'another service starts' 1 on 1 'docker service create --name ask --network inner busybox sleep 1000000'
	check 'it reaches the first by its virtual address' 60 on 1 'docker exec $(docker ps -q -f name=^ask) wget -qO- http://web'
	check 'it is updated while it serves' 1 on 1 'docker service update --env-add A=b web'
	check 'and answers again' 60 answers
}

answers() { get 1 8080 | grep 10.99.0.254; }

firewall() {
	on 1 'ufw allow 22/tcp && ufw --force enable' >/dev/null
	check 'it answers beside ufw, too' 60 answers
	check 'no warning of a firewall' 30 on 1 '! docker info 2>&1 | grep firewall'
	on 1 'ufw --force disable' >/dev/null
}

lacks() {
	check 'a container runs with its limits' 1 is 67108864 on 1 'docker run --rm -m 64m busybox cat /sys/fs/cgroup/memory.max'
	check 'doctor names what the kernel lacks' 1 on 1 'skep doctor | grep "read-only bind"'
}

$vm boot 1 || exit 1
install 1
for part in ${STEPS:-service firewall lacks}; do $part; done
finish
