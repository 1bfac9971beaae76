#!/bin/bash
# Tests the package in stock Debian guests: it is installed beside Docker, upgrades the last release under load,
# is rebooted and removed. `make test-vm PART=package` calls this for Debian 11, 12 and 13, or only for SUITE.
if [ -z "${SUITE:-}" ]; then
	failed=0
	for suite in bullseye bookworm trixie; do
		echo "== $suite"
		SUITE=$suite "$0" || failed=1
	done
	exit $failed
fi
. "$(dirname "$0")/checks.sh"
version=$(cat VERSION)
release=$(tail -1 test/hosts/fixtures/releases/testdata/commits) # the commit of the last release
old=.cache/releases/skep-$release.deb

packages() {
	export PARTS=deb
	make --no-print-directory packages ARCHS=amd64 DESKTOP= || exit 1
	[ -f "$old" ] || scripts/build-release.sh "$release" "$old" || exit 1
	$vm put 1 "dist/skep_${version}_amd64.deb" /root/skep.deb
	$vm put 1 "$old" /root/old.deb
}

apt() { on 1 "export DEBIAN_FRONTEND=noninteractive; apt-get -q -y $*"; }

# The package replaces an installation made by 'skep install'.
move() {
	$vm put 1 bin/skep /root/skep
	$vm put 1 bin/skepd /root/skepd
	check 'skep install' 1 on 1 'chmod +x skep skepd && ./skep install'
	on 1 './skep run -d --name moved -p 8082:80 skep/whoami'
	check 'apt install, in its place' 1 apt install ./skep.deb
	check 'its container goes on' 1 get 1 8082
	check 'there is one skep' 1 is /usr/bin/skep on 1 'command -v skep'
	check "with the package's unit" 1 on 1 'systemctl show --property=FragmentPath skep.service | grep /lib/systemd/system/'
	check 'it starts at boot' 1 on 1 'systemctl is-enabled skep.socket skep.service'
	check 'skep install leaves the package alone' 1 on 1 '! ./skep install'
	on 1 'skep rm -f moved'
}

# Docker is installed in the guest, and disabled. While it runs, it owns its socket.
beside() {
	ready 1 "Docker's own command reaches it"
	check "its answers are skep's" 1 on 1 'docker version | grep -i skep'
	on 1 'systemctl start docker'
	check 'a Docker that starts has its address' 60 on 1 '! docker version | grep -i skep'
	check 'and skep has its own' 1 on 1 'skep info >/dev/null'
	check 'Docker is removed' 1 apt purge docker.io '$(dpkg-query -W -f "\${Package}\n" | grep -x docker-cli)'
	check "the docker command and Docker's address are skep's" 60 on 1 'docker version | grep -i skep'
}

# The guest starts again with the last release, and none of this version's data.
last_release() {
	check 'apt purge' 1 apt purge skep
	check 'its data is deleted' 1 on 1 'rm -r /var/lib/skep'
	check 'apt install of the last release' 1 apt install ./old.deb
	ready 1 'it answers'
	check 'it is not this version' 1 on 1 "docker version -f '{{.Server.Version}}' | grep -vx $version"
}

use() {
	check 'docker run -p' 1 on 1 'docker run -d --name web --restart always -p 8080:80 skep/whoami'
	check 'docker swarm init' 1 on 1 'docker swarm init'
	check 'docker service create -p' 1 on 1 'docker service create --name served --replicas 2 -p 8081:80 skep/whoami'
	answer 60
}

answer() { # answer SECONDS
	check "the container's port answers" "$1" get 1 8080
	check "the service's port answers" "$1" get 1 8081
}

reboot() {
	local was
	was=$(on 1 'cat /proc/sys/kernel/random/boot_id')
	on 1 'systemctl reboot'
	check 'the host is back' 1800 sh -c "now=\$($vm on 1 cat /proc/sys/kernel/random/boot_id) && [ \"\$now\" != $was ]"
	answer 600
}

upgrade() {
	local port clients=() pid
	pid=$(on 1 'docker inspect -f "{{.State.Pid}}" web')
	: >.cache/vm/run/asking
	for port in 8080 8081; do
		while [ -f .cache/vm/run/asking ]; do
			if get 1 $port >/dev/null; then echo answered; else echo lost; fi
		done >.cache/vm/run/asked$port 2>&1 &
		clients+=($!)
	done
	check 'apt install of this version, while clients ask' 1 apt install ./skep.deb
	check 'it runs' 60 is "$version" on 1 'docker version -f "{{.Server.Version}}"'
	answer 1
	rm .cache/vm/run/asking
	wait "${clients[@]}"
	for port in 8080 8081; do
		check "no request to port $port was lost, of $(grep -c answered .cache/vm/run/asked$port)" 1 is '' sed '/^answered$/d' .cache/vm/run/asked$port
	done
	check 'the container went on' 1 is "$pid" on 1 'docker inspect -f "{{.State.Pid}}" web'
}

remove() {
	check 'apt remove' 1 apt remove skep
	check 'its containers go on' 1 get 1 8080
	check 'nothing of it runs but them' 1 is '' on 1 'pgrep -x "skep|skepd"; command -v skep docker; true'
	check 'skep install takes over' 1 on 1 './skep install && skep ps | grep web'
	check 'and apt install again' 1 apt install ./skep.deb
	ready 1 'it has its containers again'
	answer 60
	check 'the containers are removed' 1 on 1 'docker swarm leave --force && docker rm -f $(docker ps -aq)'
	check 'apt purge' 1 apt purge skep
	check 'the data is left, and nothing else' 1 is /var/lib/skep on 1 "$traces"
}

# Any processes, mounts or files of skep.
traces='pgrep -l skep; ip -o link | grep -v " lo:\| en\| eth"; grep skep /proc/mounts
	find / -xdev \( -path /root -o -path /proc -o -path /sys -o -path /var/log -o -path /var/cache -o -path "/var/lib/skep/*" \) -prune -o -iname "*skep*" -print
	find /run /sys/fs/cgroup -iname "*skep*"; ls /run/docker.sock 2>/dev/null; true'

$vm boot 1 || exit 1
for part in ${STEPS:-packages move beside last_release use upgrade reboot remove}; do $part; done
finish
