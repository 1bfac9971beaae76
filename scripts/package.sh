#!/usr/bin/env bash
# package.sh ARCH PROGRAMS OUT: packs the programs of one architecture, which are in the directory
# PROGRAMS, into OUT: skep_VERSION_ARCH.deb, .rpm, .tar.gz, the image skep/skep as .image.tar.gz,
# and the list of what is in them as .cdx.json (CycloneDX). The rest of their contents is written
# by $SKEP, the command line for this machine. The same inputs give the same bytes; what was packed from
# them is left alone. $PARTS chooses among deb, rpm, archive, image and contents.
# scripts/packages.sh calls this.
set -euo pipefail
cd "$(dirname "$0")/.."
arch=$1 out=$(realpath -m "$3")
programs=("$2"/{skep,skepd})
skep=$(realpath "${SKEP:-bin/skep}")
version=${VERSION:-$(cat VERSION)}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git show -s --format=%ct 2>/dev/null || date +%s)}
name=$out/skep_${version}_$arch
tools=$PWD/.cache/packaging

key=$(find packaging -type f | sort | xargs cat "${programs[@]}" CHANGELOG.md scripts/package.sh scripts/pack-image.sh | sha256sum)
if [ "$(cat "$out/.$arch.key" 2>/dev/null)" = "$key" ] && [ -e "$name.deb" ] && [ -e "$name.rpm" ]; then
	exit 0
fi
echo "packing for $arch" >&2
mkdir -p "$out" "$tools"
GOARCH='' flock "$tools" go -C packaging build -trimpath -o "$tools/" github.com/goreleaser/nfpm/v2/cmd/nfpm ./sbom
work=$(mktemp -d -p "$PWD/.cache")
trap 'rm -rf "$work"' EXIT
root=$work/root

# What a package has: the programs and what belongs to them on a host.
umask 022
install -D -m 755 -t "$root/usr/bin" "${programs[@]}"
"$skep" package files "$root"
gzip -9 -n "$root"/usr/share/man/man1/*
mkdir -p "$root/etc/skep" "$root/usr/share/doc/skep"
"$skep" licenses >"$root/usr/share/doc/skep/copyright"
gzip -9 -n -c CHANGELOG.md >"$root/usr/share/doc/skep/changelog.gz"
find "$root" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

# deb and rpm come from one description.
cp -R packaging/nfpm.yaml packaging/deb packaging/rpm "$work"
nfpm() {
	(cd "$work" && ARCH=$arch VERSION=$version "$tools/nfpm" package --packager "$1" --target "$name.$1" >/dev/null)
}

rpm() { nfpm rpm; }
deb() { # xz takes a fraction of the time that nfpm's own takes
	local filter=
	[ "$arch" != amd64 ] || filter=--x86 # a tenth smaller
	nfpm deb
	mkdir "$work/ar"
	(cd "$work/ar" && ar x "$name.deb" && xz --threads=0 $filter --lzma2=preset=6,dict=64MiB data.tar && ar rcD "$name.deb.new" debian-binary control.tar.gz data.tar.xz)
	mv "$name.deb.new" "$name.deb"
}

# archive: the programs alone, for 'skep install' and for hosts without a package manager.
archive() {
	local top=skep-$version
	mkdir "$work/$top"
	cp "${programs[@]}" LICENSE "$work/$top"
	tar -C "$work" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -c "$top" | gzip -n >"$name.tar.gz"
}

# image: skep for hosts in containers, with a shell, an init and certificates to pull images with.
image() {
	local image=$work/image busybox=/bin/busybox applet
	if [ "$arch" != "$(go env GOHOSTARCH)" ]; then
		busybox=.cache/sysroot/busybox-$arch/bin/busybox
		[ -e "$busybox" ] || scripts/sysroot.sh "$arch" "$PWD/.cache/sysroot/busybox-$arch" busybox-static
	fi
	mkdir -p "$image"/{bin,etc/ssl/certs,root,run,tmp,usr/bin,var/lib/skep}
	chmod 1777 "$image/tmp"
	install -m 755 -t "$image/usr/bin" "${programs[@]}" packaging/image/entrypoint
	ln -s skep "$image/usr/bin/docker"
	install -m 755 "$busybox" "$image/bin/busybox"
	install -m 755 "bin/runtime/$arch/init" "$image/bin/tini"
	for applet in $(/bin/busybox --list | grep -vx busybox); do ln -s busybox "$image/bin/$applet"; done
	cp /etc/ssl/certs/ca-certificates.crt "$image/etc/ssl/certs"
	printf 'root:x:0:0:root:/root:/bin/sh\n' >"$image/etc/passwd"
	printf 'root:x:0:\ndocker:x:999:\n' >"$image/etc/group"
	scripts/pack-image.sh "$image" "$work/image.tar" "$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)" "$arch" \
		"$(cat packaging/image/config.json)" skep/skep:latest "skep/skep:$version"
	gzip -n <"$work/image.tar" >"$name.image.tar.gz"
}

# contents: what the programs are linked from, by the module lists in themselves.
contents() {
	local runc restic
	runc=$(sed -n 's|^.*github.com/opencontainers/runc \(v[^ ]*\).*|\1|p' third_party/runc/go.mod)
	restic=$(sed -n 's|^.*github.com/restic/restic \(v[^ ]*\).*|\1|p' third_party/restic/go.mod)
	"$tools/sbom" "$version" "${programs[@]}" "bin/runtime/$arch/runc=$runc" "bin/runtime/$arch/restic=$restic" \
		bin/runtime/"$arch"/{shim,logger} >"$name.cdx.json"
}

jobs=()
for part in ${PARTS:-deb rpm archive image contents}; do
	$part &
	jobs+=($!)
done
for job in "${jobs[@]}"; do wait "$job"; done
[ -n "${PARTS:-}" ] || echo "$key" >"$out/.$arch.key"
