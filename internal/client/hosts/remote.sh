#!/bin/sh
# remote.sh STEP ARGUMENT…: all that `skep node add`, `node rm` and `swarm upgrade` run on a host, as root. The client
# sends this text with each step; values only ever come as arguments.
set -eu
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
socket=/run/skep/skep.sock
uploaded=/var/lib/skep-upload

has() { command -v "$1" >/dev/null 2>&1; }

# facts USER: prints NAME=VALUE, and changes nothing.
facts() {
	echo "system=$(uname -s)"
	echo "machine=$(uname -m)"
	echo "kernel=$(uname -r)"
	echo "hostname=$(uname -n)"
	echo "free=$(df -Pk /var/lib | awk 'END {print $4}')"
	awk '/^MemTotal:/ {print "memory=" $2} /^SwapTotal:/ {print "swap=" $2}' /proc/meminfo
	[ ! -d /run/systemd/system ] || echo systemd=yes
	if has apt-get; then echo packager=deb; elif has rpm; then echo packager=rpm; fi
	if [ -e /usr/local/lib/skep/installed ]; then
		echo installed=tar.gz
		sed -n 's|^\(.*\) /usr/local/bin/skepd$|sum=\1|p' /usr/local/lib/skep/installed
	elif dpkg -S /usr/bin/skepd >/dev/null 2>&1; then
		echo installed=deb
	elif rpm -qf /usr/bin/skepd >/dev/null 2>&1; then
		echo installed=rpm
	fi
	! has skep || echo program=yes
	[ ! -e /var/lib/skep-install ] || echo interrupted=yes
	if [ -d /var/lib/skep/swarm/certificates ]; then # the node's own certificate is the first, and is not secret
		echo "swarm=$(sed -n '/^-----END/q; /^[^ ]*$/p' /var/lib/skep/swarm/certificates/swarm-node.crt 2>/dev/null | tr -d '\n')"
	fi
	[ ! -e /var/lib/docker/swarm/docker-state.json ] || echo docker-swarm=yes
	if has docker; then
		case $(readlink -f "$(command -v docker)") in
		*/skep | */skepd) echo docker=skep ;;
		*) echo docker=other ;;
		esac
	fi
	if [ -S $socket ] && id -nG "$1" | tr ' ' '\n' | grep -qx "$(stat -c %G $socket)"; then echo in-group=yes; fi
	if has ufw && ufw status 2>/dev/null | grep -q '^Status: active'; then
		echo firewall=ufw
		! grep -qsE '^DEFAULT_OUTPUT_POLICY="*(DROP|REJECT)' /etc/default/ufw || echo drops-outgoing=yes
		! grep -qis '^IPV6="*no' /etc/default/ufw || echo drops-ipv6=yes
	elif has firewall-cmd && firewall-cmd -q --state 2>/dev/null; then
		echo firewall=firewalld
	elif has iptables; then
		iptables -S INPUT 2>/dev/null | grep -E ' (DROP|REJECT)' | sed -n '$s/^/blocking=/p'
	fi
	cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null | awk '$1 == "nameserver" {print "resolver=" $2}'
	has ip || return 0
	ip -o addr show up scope global | awk '{print "address=" $2 " " $4}'
	ip -4 route show | sed -n 's/^\([0-9][^ ]*\) .*dev \([^ ]*\).*/route=\2 \1/p'
	ip -4 route show default | grep -q . || echo no-ipv4-route=yes
	{ ip -4 route show default && ip -6 route show default; } | sed -n 's/.* dev \([^ ]*\).*/default=\1/p'
}

# route ADDRESS: prints the address from which this host reaches another.
route() { ip route get "$1" | sed -n 's/.* src \([^ ]*\).*/source=\1/p'; }

# probe ADDRESS/PORT…: prints for each whether a TCP connection is open, refused or gets no answer.
probe() {
	has bash || return 0 # below sshd it reads ~/.bashrc without --norc, which may take seconds
	for target; do
		(
			state=silent
			for seconds in 3 5 10; do # a busy host or network may miss one try
				# shellcheck disable=SC2016 # bash expands it
				if said=$(timeout $seconds bash --norc -c 'exec 3<>"/dev/tcp/$1"' probe "$target" 2>&1); then said=open; fi
				case $said in
				open) state=open && break ;;
				*refused*) state=refused && break ;;
				esac
			done
			echo "$target=$state"
		) &
	done
	wait
}

# ufw_rules ACTION TCP UDP PEER: the rule for ESP comes last, and so says that all are there.
ufw_rules() {
	case $1 in
	check) ufw show added | grep -qF "allow from $4 proto esp" ;;
	open)
		ufw allow from "$4" to any port "$2" proto tcp comment skep
		ufw allow from "$4" to any port "$3" proto udp comment skep
		ufw allow from "$4" proto esp comment skep
		;;
	close)
		ufw delete allow from "$4" proto esp
		ufw delete allow from "$4" to any port "$2" proto tcp
		ufw delete allow from "$4" to any port "$3" proto udp
		;;
	esac
}

# firewalld_rules ACTION TCP UDP PEER: in the zone of the interface that leads to the peer, now and for good.
firewalld_rules() {
	case $4 in
	*/*) link=skep-wg ;; # the addresses inside the underlay
	*) link=$(ip route get "$4" | sed -n 's/.* dev \([^ ]*\).*/\1/p') ;;
	esac
	zone=$(firewall-cmd --get-zone-of-interface="$link" 2>/dev/null) || zone=$(firewall-cmd --get-default-zone)
	case $4 in
	*:*) from="rule family=ipv6 source address=$4" ;;
	*) from="rule family=ipv4 source address=$4" ;;
	esac
	case $1 in
	check)
		firewall-cmd -q --permanent --zone="$zone" --query-rich-rule="$from protocol value=esp accept"
		return
		;;
	open) flag=--add-rich-rule ;;
	close) flag=--remove-rich-rule ;;
	esac
	tcp=$(echo "$2" | tr , ' ') udp=$(echo "$3" | tr , ' ')
	set --
	for port in $tcp; do set -- "$@" "$flag=$from port port=$port protocol=tcp accept"; done
	for port in $udp; do set -- "$@" "$flag=$from port port=$port protocol=udp accept"; done
	set -- "$@" "$flag=$from protocol value=esp accept"
	firewall-cmd -q --zone="$zone" "$@"
	firewall-cmd -q --permanent --zone="$zone" "$@"
}

# firewall KIND ACTION TCP UDP PEER…: opens or closes ports for other nodes. The action check prints those that lack rules.
firewall() {
	kind=$1 action=$2 tcp_ports=$3 udp_ports=$4
	shift 4
	for peer; do
		if [ "$action" = check ]; then
			"${kind}_rules" check "$tcp_ports" "$udp_ports" "$peer" || echo "missing=$peer"
		else
			"${kind}_rules" "$action" "$tcp_ports" "$udp_ports" "$peer" >/dev/null
		fi
	done
}

# unpack KIND: installs the file package.KIND in the working directory.
unpack() {
	case $1 in
	deb)
		export DEBIAN_FRONTEND=noninteractive
		dpkg --configure -a || true # after an interruption
		set -- install -y -q --reinstall -o DPkg::Lock::Timeout=300 -o Acquire::Retries=0 ./package.deb
		apt-get "$@" || apt-get --no-install-recommends "$@" # the host may not reach its mirror
		;;
	rpm) rpm -U --replacepkgs --replacefiles --nosignature package.rpm ;; # the client has verified it
	tar.gz) tar --strip-components=1 --no-same-owner -xzf package.tar.gz && ./skep install ;;
	esac || return 1
	systemctl is-active --quiet skep.service || systemctl enable --now skep.service
}

check_upload() {
	if ! echo "$1  $uploaded" | sha256sum -c --status; then
		echo "the package has not arrived whole, or has changed since it was verified" >&2
		exit 1
	fi
}

# upload SHA256: stores the package on standard input. The next upload replaces one that was never installed.
upload() {
	exec 9>/run/skep-install.lock
	flock 9
	umask 077
	trap 'rm -f $uploaded' EXIT
	trap '' HUP PIPE
	cat >$uploaded
	check_upload "$1"
	trap - EXIT
}

# install_package KIND SHA256: installs the uploaded package, and goes on without the client. The directory is removed
# last, and so says that an installation has not ended.
install_package() {
	trap '' HUP PIPE
	exec 9>/run/skep-install.lock
	flock 9
	check_upload "$2"
	rm -rf /var/lib/skep-install
	mkdir -m 700 /var/lib/skep-install
	cd /var/lib/skep-install
	mv $uploaded "package.$1"
	if ! unpack "$1" >log 2>&1 </dev/null 9>&-; then
		tail -n 12 log >&2
		exit 1
	fi
	cd /
	rm -rf /var/lib/skep-install
}

# admit USER: lets a Docker context of that user reach the daemon.
admit() {
	has docker || ln -s "$(command -v skep)" /usr/local/bin/docker
	[ "$(id -u "$1")" != 0 ] || return 0
	if [ "$(stat -c %g $socket)" = 0 ]; then
		echo "only root may use $socket: log in as root, or give the daemon a group with its setting 'group'" >&2
		exit 1
	fi
	usermod -aG "$(stat -c %G $socket)" "$1"
}

back_up() { skep --host unix://$socket backup run; }

dial() { exec skep --host unix://$socket system dial-stdio; }

"$@"
