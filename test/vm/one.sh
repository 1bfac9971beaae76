#!/bin/bash
# Tests in one stock Debian guest what this machine's kernel and init cannot. Each line of its
# output is a check and its result; see docs/internals/testing.md. `make test-vm PART=one` calls this.
. "$(dirname "$0")/checks.sh"

reachable() { # reachable WHEN: a published port answers, and a container gets out
	check "$1: a published port answers from outside" 60 is web get 1 8080
	check "$1: a container reaches the outside" 60 on 1 'docker exec web sh -c "echo GET / | nc -w 10 10.99.0.254 8000" | grep HTTP'
	check "$1: no warning of a firewall" 30 on 1 '! docker info 2>&1 | grep firewall'
}

gateway() { # gateway FIREWALL: the gateway, which listens on the host, answers from outside
	check "$1: the gateway starts" 1 on 1 'skep swarm init && skep gateway enable --no-acme && skep service create --name shop --http-host shop.test --http-tls local skep/whoami'
	check "$1: it answers with HTTPS from outside" 60 $vm in curl -fskL -m 20 --noproxy '*' --connect-to ::10.99.0.1: http://shop.test/
	on 1 'skep swarm leave --force' >/dev/null
}

# The single-machine swarm of docs/start/try-it-locally.md, run verbatim.
readme() {
	install 1
	check "what install says to try" 1 on 1 "$(on 1 ./skep install | sed -n 's/.*Try: //p')"
	on 1 'docker rm -f $(docker ps -aq)' >/dev/null
	sed -n '/^## Try a swarm/,/^## Deploy/{/^```sh$/,/^```$/{/^```/!p}}' docs/start/try-it-locally.md >.cache/vm/run/manual.sh
	$vm put 1 .cache/vm/run/manual.sh /root/manual.sh
	check "a swarm on one machine" 1 on 1 'bash -ex manual.sh'
	on 1 'skep machine rm -f --all'
}

engine() {
	check 'a container starts' 1 on 1 'docker run -d --name web --restart always -p 8080:80 -m 64m --cpus 0.5 --pids-limit 50 busybox sh -c "mkdir /w; printf web >/w/index.html; exec httpd -f -h /w"'
	check 'limits are in its cgroup' 1 is '67108864 50000 100000 50' on 1 'cd /sys/fs/cgroup$(cut -d: -f3 /proc/$(docker inspect -f "{{.State.Pid}}" web)/cgroup) && echo $(cat memory.max cpu.max pids.max)'
	on 1 'docker run --name oom -m 20m busybox tail /dev/zero' >/dev/null 2>&1
	check 'out of memory is told' 10 is 'true 137' on 1 'docker inspect -f "{{.State.OOMKilled}} {{.State.ExitCode}}" oom'
	check 'info lists AppArmor, seccomp and cgroupns' 1 is 'name=apparmor name=seccomp,profile=builtin name=cgroupns ' on 1 'docker info -f "{{range .SecurityOptions}}{{.}} {{end}}"'
	check "AppArmor's default profile" 1 is 'docker-default (enforce)' on 1 'docker run --rm busybox cat /proc/self/attr/current'
	check 'and in an exec' 1 is 'docker-default (enforce)' on 1 'docker exec web cat /proc/self/attr/current'
	check 'AppArmor off for one container' 1 is unconfined on 1 'docker run --rm --security-opt apparmor=unconfined busybox cat /proc/self/attr/current'
	check 'AppArmor off for a privileged one' 1 is unconfined on 1 'docker run --rm --privileged busybox cat /proc/self/attr/current'
	check 'an unknown profile is an error' 1 on 1 '! docker run --rm --security-opt apparmor=nosuch busybox true'
}

restart() {
	local pid
	pid=$(on 1 'docker inspect -f "{{.State.Pid}}" web')
	check 'the service restarts' 1 on 1 'systemctl restart skep'
	ready 1 'it is back'
	check 'the container went on' 1 is "$pid" on 1 'docker inspect -f "{{.State.Pid}}" web'
	check 'its limits too' 1 is 67108864 on 1 "cat /sys/fs/cgroup\$(cut -d: -f3 /proc/$pid/cgroup)/memory.max"
}

# Networks that share the host's interface. They need kernel modules that build machines lack:
# ipvlan and VLANs.
networks() {
	local parent d
	parent=$(on 1 "ip -o route get 10.99.0.254 | sed 's/.* dev \\([^ ]*\\).*/\\1/'")
	for d in macvlan ipvlan 'ipvlan -o ipvlan_mode=l3' 'ipvlan -o ipvlan_mode=l3s'; do
		check "a network of $d on a VLAN" 1 on 1 "docker network create --ipv6 -d $d -o parent=$parent.77 --subnet 10.77.0.0/24 --subnet fd77::/64 lan"
		check "$d: a container" 1 on 1 'docker run -d --name peer --network lan --ip 10.77.0.9 --ip6 fd77::9 busybox sh -c "mkdir /w; printf lan >/w/index.html; exec httpd -f -h /w"'
		check "$d: its neighbour reaches it" 30 is 'lan lan' on 1 'echo $(docker run --rm --network lan busybox sh -c "wget -qO- http://10.77.0.9; echo; wget -qO- http://[fd77::9]")'
		check "$d: all of it goes" 1 on 1 "docker rm -f peer && docker network rm lan && ! ip link show $parent.77"
	done
}

firewalls() {
	mkdir -p .cache/vm/run/www
	echo outside >.cache/vm/run/www/index.html
	$vm in busybox httpd -f -p 10.99.0.254:8000 -h .cache/vm/run/www &
	# shellcheck disable=SC2064 # the process of now
	trap "kill $!" EXIT
	reachable 'no firewall'
	on 1 'ufw allow 22/tcp && ufw --force enable' >/dev/null
	reachable ufw
	gateway ufw
	on 1 'ufw --force disable' >/dev/null
	on 1 'systemctl start firewalld'
	reachable firewalld
	gateway firewalld
	on 1 'firewall-cmd --reload' >/dev/null
	reachable 'firewalld, reloaded'
	on 1 'systemctl stop firewalld; iptables -P FORWARD DROP'
	reachable 'iptables with policy DROP'
	on 1 'printf "table inet own {\n chain forward { type filter hook forward priority 0; policy drop; }\n}\n" | nft -f -'
	check "an operator's own table is named" 30 on 1 'docker info 2>&1 | grep "policy drop of chain forward in table inet own"'
	on 1 'nft delete table inet own'
}

# At a host's shutdown, containers get their own stop signal and grace period, then KILL if they
# ignore the signal. The shutdown waits no longer than that.
shutdown() {
	local was t0
	on 1 'docker rm -f late deaf; docker volume rm late' >/dev/null 2>&1
	check 'a container that takes 15 s to end, on USR1' 1 on 1 'docker run -d --name late -v late:/v --stop-signal USR1 --stop-timeout 60 busybox sh -c "trap \"sleep 15; echo ended >/v/word; sync; exit 7\" USR1; echo up; while :; do sleep 1; done"'
	check 'and one that ignores TERM' 1 on 1 'docker run -d --name deaf busybox sh -c "trap : TERM; echo up; while :; do sleep 1; done"'
	check 'both are at it' 60 is 'up up' on 1 'echo $(docker logs late) $(docker logs deaf)'
	was=$(on 1 'cat /proc/sys/kernel/random/boot_id') t0=$SECONDS
	on 1 'systemctl reboot'
	check 'the host is back' 1800 sh -c "now=\$($vm on 1 cat /proc/sys/kernel/random/boot_id) && [ \"\$now\" != $was ]"
	ready 1 'and the daemon'
	check 'a container with restart=always runs again' 120 is web get 1 8080
	echo "      shutdown to answer: $((SECONDS - t0)) s"
	check 'it went down as soon as they had ended' 1 halted 1
	check 'the slow one had its signal and its time' 1 is 'ended 7' on 1 'echo $(docker run --rm -v late:/v busybox cat /v/word) $(docker inspect -f "{{.State.ExitCode}}" late)'
	check 'the deaf one was killed' 1 is 137 on 1 'docker inspect -f "{{.State.ExitCode}}" deaf'
}

# halted K: the shutdown took at most half a minute by the guest's clock, of which the slowest
# container took 15 s.
halted() {
	local told ended
	told=$(on "$1" 'journalctl -b -1 -u skep -o short-monotonic' | sed -n 's/^\[ *\([0-9]*\).*the host is shutting down.*/\1/p')
	ended=$(sed -n 's/^\[ *\([0-9]*\).*reboot: Restarting system.*/\1/p' ".cache/vm/run/vm$1.console" | tail -1)
	echo "told at $told s, ended at $ended s"
	[ -n "$told" ] && [ $((ended - told)) -ge 15 ] && [ $((ended - told)) -le 30 ]
}

uninstall() {
	check 'uninstall refuses while containers run' 1 on 1 '! skep uninstall'
	on 1 'docker rm -f $(docker ps -aq)' >/dev/null
	check 'skep uninstall' 1 on 1 'skep uninstall'
	check 'nothing of it is left but its data' 1 is '' on 1 "$traces"
}

# Any processes, listeners, mounts or files of skep.
traces='pgrep -l skep; ip -o link | grep -v " lo:\| en\| eth"; nft list ruleset | grep -i skep; grep skep /proc/mounts /sys/kernel/security/apparmor/profiles
	find / -xdev \( -path /var/lib/skep -o -path /root -o -path /proc -o -path /sys -o -path /var/log \) -prune -o -iname "*skep*" -print; find /run /sys/fs/cgroup -iname "*skep*"; ls /run/docker.sock 2>/dev/null; true'

$vm boot 1 || exit 1
for part in ${STEPS:-readme engine restart networks firewalls shutdown uninstall}; do $part; done
finish
