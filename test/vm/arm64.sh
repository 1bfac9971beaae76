#!/bin/bash
# An emulated guest for arm64, with Debian's kernel: a container, a service, a restart of the
# daemon, a swarm with a guest for amd64, and the tests of the engine and the networks. `make test-vm
# PART=arm64` calls this. STEPS chooses among its parts, TESTS among the packages whose tests
# run, RUN among their tests.
export ARCH=arm64 MEM=${MEM:-2048}
. "$(dirname "$0")/checks.sh"
run=.cache/vm/run

# give FILE PATH: copies a program into the guest. HTTP costs it less than ssh.
give() {
	mkdir -p "$run/www" && cp "$1" "$run/www/program" || exit 1
	[ -n "${server:-}" ] || {
		$vm in busybox httpd -f -p 10.99.0.254:8000 -h "$run/www" &
		server=$!
		trap 'kill $server' EXIT
	}
	on 1 "busybox wget -q -O $2 http://10.99.0.254:8000/program && chmod +x $2" || exit 1
}

# daemon starts it; this guest has no systemd.
daemon() {
	on 1 'setsid skep daemon </dev/null >>/var/log/skep.log 2>&1 &'
	ready 1 "$1"
}

engine() {
	give bin/arm64/skep /usr/bin/skep
	give bin/arm64/skepd /usr/bin/skepd
	on 1 'ln -sf skep /usr/bin/docker'
	daemon 'the daemon answers'
	check 'an image is imported' 1 on 1 'mkdir -p i/bin i/tmp && cp /bin/busybox i/bin && for a in $(busybox --list | grep -vx busybox); do ln -sf busybox i/bin/$a; done; tar -C i -c . | docker import -c "CMD sh" - busybox'
	check 'the daemon says what it runs on' 1 is 'linux aarch64' on 1 'docker info -f "{{.OSType}} {{.Architecture}}"'
	check 'a container runs' 1 is aarch64 on 1 'docker run --rm busybox uname -m'
	check 'one with a published port and limits' 1 on 1 'docker run -d --init --name web --restart always -p 8080:80 -m 64m --cpus 0.5 --pids-limit 50 busybox sh -c "mkdir /w; printf web >/w/index.html; echo up; exec httpd -f -h /w"'
	check 'its port answers from outside' 60 is web get 1 8080
	check 'limits are in its cgroup' 1 is '67108864 50000 100000 50' on 1 'cd /sys/fs/cgroup$(cut -d: -f3 /proc/$(docker inspect -f "{{.State.Pid}}" web)/cgroup) && echo $(cat memory.max cpu.max pids.max)'
	check 'exec' 1 is 'docker-default (enforce)' on 1 'docker exec web cat /proc/self/attr/current'
	check 'logs' 1 is up on 1 'docker logs web'
	check 'a seccomp filter is loaded' 1 on 1 'docker exec web grep "Seccomp:.2" /proc/self/status'
	check 'and refuses what it is to refuse' 1 on 1 'docker exec web unshare -U true 2>&1 | grep "Operation not permitted"'
	on 1 'docker run --name oom -m 20m busybox tail /dev/zero' >/dev/null 2>&1
	check 'out of memory is told' 10 is 'true 137' on 1 'docker inspect -f "{{.State.OOMKilled}} {{.State.ExitCode}}" oom'
	check 'an image is built' 1 is built on 1 'printf "FROM busybox\nRUN echo built >/f\nCMD cat /f\n" | docker build -q -t own - >/dev/null && docker run --rm own'
	check 'an image for amd64 is refused by name' 1 on 1 'docker run --rm --pull never --platform linux/amd64 busybox true 2>&1 | grep "does not provide the specified platform (linux/amd64)"'
}

service() {
	check 'swarm init' 1 on 1 'skep swarm init --advertise-addr 10.99.0.1'
	on 1 'docker network create -d overlay --opt encrypted inner' >/dev/null
	check 'a service with a published port' 1 on 1 'docker service create --name echo --replicas 2 --network inner -p 8081:80 skep/whoami'
	check 'it answers from outside, and sees who asks' 60 asked
	check 'another service' 1 on 1 'docker service create --name ask --network inner --no-resolve-image busybox sleep 1000000'
	check 'it reaches the first by name' 60 on 1 'docker exec $(docker ps -q -f name=^ask) wget -qO- http://echo'
	check 'an update' 1 on 1 'docker service update --env-add A=b echo'
	check 'it answers again' 60 asked
}

asked() { get 1 8081 | grep '^Client: 10.99.0.254:'; }

restart() {
	local pid
	pid=$(on 1 'docker inspect -f "{{.State.Pid}}" web')
	check 'the daemon ends' 1 on 1 'pkill -x skepd; while pgrep -x skepd; do sleep 0.1; done'
	daemon 'it is back'
	check 'the container went on' 1 is "$pid" on 1 'docker inspect -f "{{.State.Pid}}" web'
	check 'its port answers' 60 is web get 1 8080
	check 'the service answers' 60 asked
	check 'exec in it' 1 is web on 1 'docker exec web cat /w/index.html'
	check 'doctor' 1 on 1 'skep doctor'
}

# mixed: a swarm of two architectures, with one service on both.
mixed() {
	local k
	ARCH=amd64 $vm boot 2 || exit 1
	install 2
	check 'a guest for amd64 joins' 1 on 2 "$(on 1 'skep swarm join-token worker' | grep 'swarm join')"
	check 'the swarm has two architectures' 60 is 'aarch64 x86_64' on 1 'echo $(docker node inspect -f "{{.Description.Platform.Architecture}}" $(docker node ls -q) | sort)'
	check 'a service on each node' 1 on 1 'docker service create --name both --mode global --network inner -p 8082:80 skep/whoami'
	for k in 1 2; do check "vm$k: its port leads to both" 60 both $k; done
	check 'one for amd64 only' 1 on 1 'docker service create --name far --network inner --constraint node.platform.arch==x86_64 skep/whoami'
	check 'a task on arm64 reaches it by name, on an encrypted network' 60 on 1 'docker exec $(docker ps -q -f name=^ask) wget -qO- http://far | grep "Node: vm2"'
	on 2 'skep swarm leave' >/dev/null
}

both() { # both K: eight requests of guest K's port reach two nodes
	is 2 sh -c "for i in 1 2 3 4 5 6 7 8; do $vm in curl -s -m 20 http://10.99.0.$1:8082 | grep ^Node:; done | sort -u | wc -l"
}

# tests runs the tests of packages in the guest, with what they read.
tests() {
	local pkg name code passed skipped
	on 1 'docker swarm leave --force; docker rm -f $(docker ps -aq); pkill -x skepd; modprobe -a br_netfilter vxlan overlay' >/dev/null 2>&1
	for pkg in ${TESTS:-node/runtime/stdio node/hostinfo node/engine/layers node/engine/rootfs node/engine/spec node/engine node/network/nft node/network/overlay node/network}; do
		name=${pkg//\//-}
		CGO_ENABLED=0 GOARCH=arm64 go test -tags root -c -trimpath -ldflags '-s -w' -o "$run/$name.test" "./internal/$pkg" || exit 1
		on 1 "mkdir -p tests/$pkg"
		(cd "internal/$pkg" && git ls-files testdata ':(glob)*_test.go' | tar -c -T -) | on 1 "tar -C tests/$pkg -x"
		give "$run/$name.test" "/root/tests/$pkg/test"
		rm "$run/$name.test"
		read -r code passed skipped < <(on 1 "cd tests/$pkg && ./test -test.v -test.timeout 0 ${RUN:+-test.run '$RUN'} >out 2>&1
			echo \$? \$(grep -c '^--- PASS' out) \$(grep -c '^--- SKIP' out); rm test")
		check "tests of $pkg: $passed passed, $skipped skipped" 0 on 1 "[ $code = 0 ] || { grep -A8 '^ *--- FAIL' tests/$pkg/out; tail -3 tests/$pkg/out; false; }"
	done
}

scripts/deps.sh vm || exit 1
make --no-print-directory build GOARCH=arm64 || exit 1
$vm boot 1 || exit 1
for part in ${STEPS:-engine service restart mixed tests}; do $part; done
finish
