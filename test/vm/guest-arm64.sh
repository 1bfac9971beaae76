# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with vm
# guest-arm64.sh is sourced by vm for guests of another architecture than the host's. Emulation is
# slow, so that these have Debian's kernel and programs, but not its boot: the packages are
# unpacked without running their scripts, and init is a short script that starts sshd.
cache=$cache-arm64 variant=extract
packages=openssh-server,iproute2,iptables,nftables,apparmor,busybox-static,kmod,procps,tini,linux-image-cloud-arm64,'?essential'

# kernel ROOT: Debian's kernel, and an initrd with just what finds the disk.
kernel() {
	local small=$cache/initrd.d version module file
	version=$(ls "$1/lib/modules")
	cp "$1/boot/vmlinuz-$version" "$cache/vmlinuz"
	busybox depmod -b "$1" "$version"
	rm -rf "$small"
	mkdir -p "$small"/{bin,dev,proc,root,"lib/modules/$version"}
	cp "$1/bin/busybox" "$small/bin"
	cp "$1/lib/modules/$version"/modules.* "$small/lib/modules/$version"
	for module in virtio_pci virtio_blk crc32c_generic ext4; do
		# shellcheck disable=SC2013 # a line lists several files
		for file in $(sed -n "s|^\([^:]*/$module\.ko[^:]*\):|\1|p" "$1/lib/modules/$version/modules.dep"); do
			install -D "$1/lib/modules/$version/$file" "$small/lib/modules/$version/$file"
		done
	done
	cat >"$small/init" <<-'END'
		#!/bin/busybox sh
		busybox() { /bin/busybox "$@"; }
		busybox mount -t devtmpfs dev /dev
		busybox mount -t proc proc /proc
		for module in virtio_pci virtio_blk crc32c_generic ext4; do busybox modprobe $module; done
		until [ -b /dev/vda ]; do busybox sleep 0.1; done
		busybox mount -t ext4 /dev/vda /root
		busybox umount /proc
		exec /bin/busybox switch_root /root /sbin/init
	END
	chmod 755 "$small/init"
	(cd "$small" && find . | busybox cpio -o -H newc) >"$cache/initrd" 2>/dev/null
	rm -rf "$small"
}

# settle ROOT: does what the packages' scripts would have done, and installs the init.
settle() {
	local name
	sed 's/^root:\*/root:/' "$1/usr/share/base-passwd/passwd.master" >"$1/etc/passwd"
	echo 'sshd:x:101:65534::/run/sshd:/usr/sbin/nologin' >>"$1/etc/passwd"
	cp "$1/usr/share/base-passwd/group.master" "$1/etc/group"
	cp "$1/usr/share/libc-bin/nsswitch.conf" "$1/etc/nsswitch.conf"
	for name in iptables ip6tables; do
		ln -sf $name-nft "$1/usr/sbin/$name"
		ln -sf $name-nft-save "$1/usr/sbin/$name-save"
		ln -sf $name-nft-restore "$1/usr/sbin/$name-restore"
	done
	ln -sf mawk "$1/usr/bin/awk"
	ln -sf /bin/busybox "$1/sbin/modprobe" # kmod's modprobe needs indexes that only its depmod creates
	ssh-keygen -q -A -f "$1"
	install -d -m 700 "$1/root/.ssh"
	cp "$key.pub" "$1/root/.ssh/authorized_keys"
	printf 'UseDNS no\nPermitRootLogin prohibit-password\n' >"$1/etc/ssh/sshd_config"
	echo "nameserver $net.254" >"$1/etc/resolv.conf"
	echo '127.0.0.1 localhost' >"$1/etc/hosts"
	rm -f "$1/sbin/init"
	cat >"$1/sbin/init" <<-END
		#!/bin/sh
		export PATH=/usr/sbin:/usr/bin:/sbin:/bin
		mount() { busybox mount "\$@"; }
		mount -t proc proc /proc
		mount -t sysfs sys /sys
		mount -t devtmpfs dev /dev
		mkdir -p /dev/pts /dev/shm
		mount -t devpts -o ptmxmode=666 pts /dev/pts
		mount -t tmpfs shm /dev/shm
		mount -t tmpfs run /run
		mount -t cgroup2 cgroup /sys/fs/cgroup
		mount -t securityfs security /sys/kernel/security
		k=\$(sed 's/.*systemd.hostname=vm\([0-9]\).*/\1/' /proc/cmdline)
		echo vm\$k >/proc/sys/kernel/hostname
		for module in virtio_rng virtio_net tun; do modprobe \$module; done
		ip link set lo up
		ip addr add $net.\$k/24 dev eth0
		ip link set eth0 up
		ip route add default via $net.254
		mkdir -p /run/sshd
		/usr/sbin/sshd
		exec tini-static sleep infinity
	END
	chmod 755 "$1/sbin/init"
}
