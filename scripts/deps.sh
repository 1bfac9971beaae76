#!/bin/sh
# deps.sh [GROUP…]: installs the Debian packages that a build needs, and those of the groups below. It does nothing, and
# needs no network, if they are there. With INSTALL=no it only names them.
set -eu

need=
want() { # want PACKAGE COMMAND-OR-FILE
	command -v "$2" >/dev/null 2>&1 || [ -e "$2" ] || need="$need $1"
}

want_static() { # want_static PACKAGE COMMAND: containers have no libraries for it
	command -v "$2" >/dev/null 2>&1 && ! ldd "$(command -v "$2")" >/dev/null 2>&1 || need="$need $1"
}

want_node() { # Debian's is too old
	[ "$(node -p 'parseInt(process.versions.node) >= 26' 2>/dev/null)" = true ] && command -v npm >/dev/null 2>&1 && return
	echo "The linters and some tests need Node.js 26 or later, with npm: put it in your PATH." >&2
	exit 1
}

want gcc gcc
want git git # it applies the patch of runc
want libc6-dev /usr/include/stdio.h
want libseccomp-dev /usr/include/seccomp.h
want pkg-config pkg-config
want xz-utils xz
want tini /usr/bin/tini-static
want ca-certificates /etc/ssl/certs/ca-certificates.crt
for group; do
	case $group in
	amd64)
		want gcc-x86-64-linux-gnu x86_64-linux-gnu-gcc
		want libc6-dev-amd64-cross /usr/x86_64-linux-gnu/lib/libc.a
		;;
	arm64)
		want gcc-aarch64-linux-gnu aarch64-linux-gnu-gcc
		want libc6-dev-arm64-cross /usr/aarch64-linux-gnu/lib/libc.a
		;;
	publish) want gh gh ;;
	packages)
		want_static busybox-static busybox
		want binutils ar
		want openssh-client ssh-keygen
		;;
	lint)
		want shellcheck shellcheck
		want mypy mypy
		want_node
		;;
	hosts)
		want_static busybox-static busybox
		want docker.io docker
		want mmdebstrap mmdebstrap
		want binutils ar
		want curl curl
		want openssl openssl
		want runc runc
		want nftables nft
		want iptables iptables
		want e2fsprogs /sbin/mkfs.ext4
		want iproute2 ip
		want procps pgrep
		;;
	browser) want chromium-headless-shell chromium-headless-shell ;;
	chromium) want chromium chromium ;; # of the benchmarks
	dns) want knot /usr/sbin/knotd ;;
	filesystems)
		want xfsprogs /sbin/mkfs.xfs
		want btrfs-progs mkfs.btrfs
		want attr getfattr
		want rsync rsync
		;;
	firewalls)
		want ufw ufw
		want dbus dbus-daemon
		want firewalld firewalld
		;;
	node) want_node ;;
	registry) want docker-registry docker-registry ;;
	rpm) want rpm rpm ;;
	sdks)
		want docker-compose /usr/bin/docker-compose
		want python3-docker /usr/lib/python3/dist-packages/docker
		;;
	shells)
		want tcsh tcsh
		want zsh zsh
		want fish fish
		;;
	ssh)
		want openssh-server /usr/sbin/sshd
		want openssh-sftp-server /usr/lib/openssh/sftp-server
		want openssh-client ssh-keygen
		want sshfs sshfs
		want sudo sudo
		;;
	systemd)
		want systemd /lib/systemd/systemd
		want dbus dbus-daemon
		;;
	vm)
		want qemu-system-x86 qemu-system-x86_64
		want qemu-utils qemu-img
		want mmdebstrap mmdebstrap
		want e2fsprogs /sbin/mkfs.ext4
		want openssh-client ssh-keygen
		want_static busybox-static busybox
		want curl curl
		[ "${ARCH:-amd64}" != arm64 ] || want qemu-system-arm qemu-system-aarch64 # the guests'
		;;
	*) echo "deps.sh has no group $group" >&2 && exit 2 ;;
	esac
done
[ -n "$need" ] || exit 0

if [ "${INSTALL:-}" = no ] || [ "$(id -u)" != 0 ]; then
	echo "Debian packages are missing. Install them as root: apt-get install$need" >&2
	exit 1
fi
echo "Installing:$need"
for unit in firewalld knot; do # the tests run them in namespaces of their own; this machine is to stay as it is
	case "$need " in
	*" $unit "*) [ ! -d /run/systemd/system ] || systemctl mask $unit.service ;;
	esac
done
case "$need " in
*" openssh-server "*) # the tests start their own sshd; this machine is not to accept logins because of them
	echo "The system's sshd stays off. To use it, remove /etc/ssh/sshd_not_to_be_run and unmask ssh.service."
	mkdir -p /etc/ssh /etc/systemd/system
	: >/etc/ssh/sshd_not_to_be_run                   # for any init
	ln -sf /dev/null /etc/systemd/system/ssh.service # masks it, also where systemd is not running
	;;
esac
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
# shellcheck disable=SC2086
apt-get install -y -qq --no-install-recommends $need >/dev/null
