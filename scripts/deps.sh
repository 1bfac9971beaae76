#!/bin/sh
# Installs the Debian packages that a build needs; with "demo", "check", "test", "vm", "packages" or
# "publish" also those of these targets, with "amd64" or "arm64" the compiler for another
# machine of that architecture. Does nothing, and needs no network, if they are there. With
# INSTALL=no it only names them.
set -eu

need=
want() { # want PACKAGE COMMAND-OR-FILE
	command -v "$2" >/dev/null 2>&1 || [ -e "$2" ] || need="$need $1"
}

want_static() { # want_static PACKAGE COMMAND: containers have no libraries for it
	command -v "$2" >/dev/null 2>&1 && ! ldd "$(command -v "$2")" >/dev/null 2>&1 || need="$need $1"
}

want gcc gcc
want git git # it applies the patch of runc
want libc6-dev /usr/include/stdio.h
want libseccomp-dev /usr/include/seccomp.h
want pkg-config pkg-config
want xz-utils xz
want tini /usr/bin/tini-static
want ca-certificates /etc/ssl/certs/ca-certificates.crt
case ${1:-} in
amd64)
	want gcc-x86-64-linux-gnu x86_64-linux-gnu-gcc
	want libc6-dev-amd64-cross /usr/x86_64-linux-gnu/lib/libc.a
	;;
arm64)
	want gcc-aarch64-linux-gnu aarch64-linux-gnu-gcc
	want libc6-dev-arm64-cross /usr/aarch64-linux-gnu/lib/libc.a
	;;
esac
[ "${1:-}" != demo ] || want curl curl
[ "${1:-}" != publish ] || want gh gh
if [ "${1:-}" = packages ]; then
	want_static busybox-static busybox
	want binutils ar
	want openssh-client ssh-keygen
fi
if [ "${1:-}" = check ] || [ "${1:-}" = test ]; then
	want shellcheck shellcheck
	want nodejs node
	want npm npm
fi
if [ "${1:-}" = test ]; then
	want rpm rpm
	want_static busybox-static busybox
	want docker.io docker
	want mmdebstrap mmdebstrap
	want docker-compose /usr/bin/docker-compose
	want python3-docker /usr/lib/python3/dist-packages/docker
	want chromium chromium
	want binutils readelf
	want docker-registry docker-registry
	want curl curl
	want openssl openssl
	want runc runc
	want nftables nft
	want iptables iptables
	want ufw ufw
	want dbus dbus-daemon
	want firewalld firewalld
	want knot /usr/sbin/knotd
	want openssh-server /usr/sbin/sshd
	want openssh-sftp-server /usr/lib/openssh/sftp-server
	want sshfs sshfs
	want openssh-client ssh
	want xfsprogs /sbin/mkfs.xfs
	want btrfs-progs mkfs.btrfs
	want rsync rsync
	want sudo sudo
	want tcsh tcsh
	want zsh zsh
	want fish fish
	want systemd /lib/systemd/systemd
	want attr getfattr
	want e2fsprogs /sbin/mkfs.ext4
	# The tests run it in namespaces of their own; this machine is to keep its firewall.
	if [ -d /run/systemd/system ] && ! command -v firewalld >/dev/null 2>&1; then
		systemctl mask firewalld.service
	fi
	if [ -d /run/systemd/system ] && [ ! -e /usr/sbin/knotd ]; then # they also start their own name server
		systemctl mask knot.service
	fi
fi
if [ "${1:-}" = vm ]; then
	want qemu-system-x86 qemu-system-x86_64
	[ "${ARCH:-amd64}" != arm64 ] || want qemu-system-arm qemu-system-aarch64 # the guests'
	want qemu-utils qemu-img
	want mmdebstrap mmdebstrap
	want e2fsprogs mke2fs
	want openssh-client ssh
	want_static busybox-static busybox
	want curl curl
fi
[ -n "$need" ] || exit 0

if [ "${INSTALL:-}" = no ] || [ "$(id -u)" != 0 ]; then
	echo "Debian packages are missing. Install them as root: apt-get install$need" >&2
	exit 1
fi
echo "Installing:$need"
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
