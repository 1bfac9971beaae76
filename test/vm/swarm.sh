#!/bin/bash
# Three stock Debian guests become one swarm, and one of them, the leader, loses
# its power. `make test-vm PART=swarm` calls this.
. "$(dirname "$0")/checks.sh"

nodes() { on "$1" 'docker node ls --format "{{.Status}} {{.ManagerStatus}}" | sort | xargs'; }
running() { on "$1" "docker service ps $2 --filter desired-state=running --format '{{.CurrentState}} {{.Node}}' | sed -n 's/^Running.* //p' | sort | xargs"; }

together() {
	local k join
	for k in 1 2 3; do install $k; done
	check 'swarm init, without a word more' 1 on 1 'skep swarm init'
	join=$(on 1 'skep swarm join-token manager' | grep 'swarm join')
	for k in 2 3; do check "vm$k joins with what it was told to type" 1 on $k "$join"; done
	check 'three managers, all ready' 120 is 'Ready Leader Ready Reachable Ready Reachable' nodes 3
}

mesh() {
	local k
	check 'a service with three replicas converges' 1 on 1 'docker service create --name web --replicas 3 -p 8080:80 skep/whoami'
	check 'one on each guest' 10 is 'vm1 vm2 vm3' running 2 web
	for k in 1 2 3; do
		check "vm$k: the published port answers, and sees who asks" 60 client $k
		check "vm$k: the port leads to the tasks of all guests" 60 leads $k
	done
}

client() { get "$1" 8080 | grep '^Client: 10.99.0.254:'; }

leads() { # leads K: twelve requests of guest K's port reach all three
	is '3' sh -c "for i in 1 2 3 4 5 6 7 8 9 10 11 12; do $vm in curl -s -m 20 http://10.99.0.$1:8080 | grep ^Node:; done | sort -u | wc -l"
}

overlay() {
	check 'an overlay network' 1 on 1 'docker network create -d overlay talk'
	check 'a service in it on vm2' 1 on 1 'docker service create --name answer --network talk --constraint node.hostname==vm2 skep/whoami'
	check 'and one on vm3' 1 on 1 'docker service create --name ask --network talk --constraint node.hostname==vm3 --no-resolve-image busybox sleep 1000000'
	check 'a task on vm3 reaches the one on vm2 by name' 60 asks http://answer
	check 'and by the name of its tasks' 60 asks http://tasks.answer
}

asks() { on 3 "docker exec \$(docker ps -lqf name=^ask) timeout 20 wget -qO- $1 | grep 'Node: vm2'"; }

six() {
	local k way
	way=$(on 1 "ip -o -4 addr show to 10.99.0.0/24 | awk '{print \$2}'")
	$vm in ip addr add fd99::254/64 dev br0 nodad
	for k in 1 2 3; do on $k "ip addr add fd99::$k/64 dev $way nodad"; done
	for k in 1 2 3; do
		check "vm$k: the published port answers by IPv6 too" 60 answersSix $k
	done
	check 'an overlay network of both families' 1 on 1 'docker network create -d overlay --ipv6 both'
	check 'a service in it on vm2' 1 on 1 'docker service create --name six --network both --constraint node.hostname==vm2 skep/whoami'
	check 'and one on vm3' 1 on 1 'docker service create --name asksix --network both --constraint node.hostname==vm3 --no-resolve-image busybox sleep 1000000'
	check 'a task on vm3 reaches the one on vm2 by the IPv6 address of its name' 60 asksSix
}

answersSix() { $vm in curl -sS -m 20 "http://[fd99::$1]:8080" | grep '^Service: web'; }

asksSix() {
	local addr
	addr=$(on 3 'docker exec $(docker ps -lqf name=^asksix) nslookup -type=aaaa six' | sed -n 's/^Address: *\(fd.*\)/\1/p')
	on 3 "docker exec \$(docker ps -lqf name=^asksix) timeout 20 wget -qO- http://[$addr]" | grep 'Node: vm2'
}

# requests: clients keep sending requests to two guests while a service is updated, scaled and drained.
requests() {
	local k clients=()
	on 1 'docker service scale -d web=3' >/dev/null
	: >.cache/vm/run/asking
	for k in 1 2; do
		while [ -f .cache/vm/run/asking ]; do
			if get $k 8080 >/dev/null; then echo answered; else echo lost; fi
		done >.cache/vm/run/asked$k 2>&1 &
		clients+=($!)
	done
	check 'an update, while clients ask' 1 on 1 'docker service update --force web'
	check 'fewer replicas' 1 on 1 'docker service scale web=2'
	check 'vm3 is drained' 1 on 1 'docker node update --availability drain vm3'
	check 'its tasks run elsewhere' 300 is 'vm1 vm2' running 1 web
	on 1 'docker node update --availability active vm3' >/dev/null
	rm .cache/vm/run/asking
	wait "${clients[@]}"
	echo "      $(cat .cache/vm/run/asked? | grep -c answered) requests were answered"
	check 'no request was lost' 1 is '' sed '/^answered$/d' .cache/vm/run/asked1 .cache/vm/run/asked2
}

# links: networks that put containers on the host's own link. They need the kernel's drivers.
links() {
	local way driver
	way=$(on 1 "ip -o -4 addr show to 10.99.0.0/24 | awk '{print \$2}'")
	for driver in 'macvlan' 'ipvlan' 'ipvlan -o ipvlan_mode=l3'; do
		check "a network of $driver" 1 on 1 "docker network create -d $driver -o parent=$way --subnet 10.98.0.0/24 link"
		check 'a container in it' 1 on 1 'docker run -d --name linked --network link --ip 10.98.0.7 skep/whoami'
		check 'another reaches it' 20 on 1 'docker run --rm --network link busybox wget -qO- http://10.98.0.7'
		on 1 'docker rm -f linked; docker network rm link' >/dev/null
	done
}

powercut() {
	local lost other
	lost=$(on 1 'docker node ls --format "{{.ManagerStatus}} {{.Hostname}}"' | sed -n 's/^Leader vm//p')
	other=$((lost % 3 + 1))
	echo "      the power of vm$lost, the leader, is cut"
	$vm cut "$lost"
	check 'writes go on' 120 on $other 'docker service update --label-add cut=yes --detach web'
	check 'its tasks run elsewhere' 300 three "$other" "$lost"
	check "the published port answers" 60 client $other
	$vm boot 3
	check 'it comes back and is ready' 600 is 'Ready Leader Ready Reachable Ready Reachable' nodes $other
	check 'its published port answers' 120 client "$lost"
	check 'and it is given work' 300 on $other "docker service create --name back --constraint node.hostname==vm$lost skep/whoami"
}

three() { # three K LOST: web has three running tasks, none on the guest that was lost
	local at
	at=$(running "$1" web)
	[[ $(wc -w <<<"$at") = 3 && $at != *vm$2* ]] || { echo "running on: $at"; return 1; }
}

$vm boot 3 || exit 1
for part in ${STEPS:-together mesh overlay six requests links powercut}; do $part; done
finish
