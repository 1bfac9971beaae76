#!/bin/bash
# Tests encrypted networks on stock Debian's kernel, which has IPsec and WireGuard. One guest runs the tests of
# package overlay that a build machine cannot run. Then two guests form a swarm, one of them without
# IPsec at first. `make test-vm PART=crypt` calls this.
. "$(dirname "$0")/checks.sh"

# Three hosts in one guest, with captures: see TestEncrypted.
lab() {
	CGO_ENABLED=0 go test -tags root -c -o .cache/vm/run/overlay.test ./internal/node/network/overlay || exit 1
	$vm put 1 .cache/vm/run/overlay.test /root/overlay.test
	check 'three hosts and their wire, in one guest' 1 on 1 'modprobe br_netfilter; chmod +x overlay.test; ./overlay.test -test.v -test.run "TestEncrypted|TestTunnel|TestSharedNamespace" >out 2>&1 && ! grep "NOT TESTED" out || { cat out; false; }'
}

guests() {
	# At first vm2's kernel lacks ESP, as some kernels do.
	on 2 'echo "install esp4 /bin/false" >/etc/modprobe.d/no-esp.conf'
	install 1
	install 2
}

together() {
	check 'swarm init' 1 on 1 'skep swarm init'
	check 'vm2 joins' 1 on 2 "$(on 1 'skep swarm join-token worker' | grep 'swarm join')"
	check 'an encrypted network' 1 on 1 'docker network create -d overlay --opt encrypted secret'
	check 'a service in it on vm2' 1 on 1 'docker service create --name answer --network secret --constraint node.hostname==vm2 skep/whoami'
	check 'and one on vm1' 1 on 1 'docker service create --name ask --network secret --constraint node.hostname==vm1 --no-resolve-image busybox sleep 1000000'
}

wireguard() {
	watch
	check 'they talk, by WireGuard' 60 asks
	check 'network inspect says so' 10 is 10.99.0.2 way port
	check 'nothing else of it is on the wire' 1 is by_port seen
	check 'WireGuard runs in the kernel' 1 on 2 'ip link show type wireguard | grep sk-wg'
	on 2 'systemctl restart skep'
	ready 2 'vm2 is back'
	check 'they talk after a restart' 60 asks
}

kernels() {
	on 2 'rm /etc/modprobe.d/no-esp.conf; systemctl restart skep'
	ready 2 'vm2 is back, with ESP'
	check 'network inspect tells of the kernel now' 60 is 10.99.0.2 way kernel
	for n in 1 2; do check "vm$n has removed its WireGuard interface" 60 on $n '! ip link show sk-wg'; done
	watch
	check 'they talk' 60 asks
	check "by the kernels' ESP, and nothing else" 1 is by_kernel seen
	on 1 'ip xfrm policy flush; ip xfrm state flush'
	check 'somebody empties the tables of vm1: they talk again' 120 asks
	check 'and nothing was in clear' 1 clean
	check "vm1 leaves: nothing of ours is in its kernel's IPsec" 1 is '' on 1 'skep swarm leave --force >/dev/null; ip xfrm state; ip xfrm policy'
}

asks() { on 1 'docker exec $(docker ps -lqf name=^ask) timeout 20 wget -qO- http://answer' | grep 'Node: vm2'; }

way() { on 1 "docker network inspect -f '{{index .Options \"skep.encrypted.$1\"}}' secret"; }

# watch starts counting the packets between the guests. VXLAN of other networks is allowed.
watch() {
	local vni
	vni=$(on 1 "docker network inspect -f '{{index .Options \"com.docker.network.driver.overlay.vxlanid_list\"}}' secret")
	$vm in nft -f - <<-END
		table bridge wire
		delete table bridge wire
		table bridge wire {
			counter by_kernel { }
			counter by_port { }
			counter in_clear { }
			chain between {
				type filter hook forward priority 0
				ip protocol esp counter name by_kernel
				udp dport 4790 counter name by_port
				udp dport 4793 counter name in_clear
				udp dport 4789 @th,96,24 $vni counter name in_clear
			}
		}
	END
}

seen() { $vm in nft list counters table bridge wire | awk '/counter/ { name = $2 } /packets/ && $2 > 0 { print name }' | sort | xargs; }

clean() { ! seen | grep in_clear; }

$vm boot 2 || exit 1
for part in ${STEPS:-lab guests together wireguard kernels}; do $part; done
finish
