#!/bin/sh
# Builds the images skep/registry and skep/gateway into internal/embedded/ARCH/servers, where the
# skep binary embeds them from. They share one layer with one static binary. The tar that docker
# load reads is layer.xz followed by registry.xz or gateway.xz. $GOARCH chooses the architecture.
# The same sources give the same images on every machine. `make runtime` calls this.
set -eu
cd "$(dirname "$0")/.."
arch=$(go env GOARCH)
embed=internal/embedded/$arch/servers
sources=$(go list -deps -f '{{if .Module}}{{if .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}} {{end}}{{end}}{{end}}' ./cmd/servers)
# shellcheck disable=SC2086
version=$(cat go.mod $sources scripts/build-servers.sh scripts/pack-image.sh | sha256sum | cut -c1-12)-$(go env GOVERSION)-$arch
if [ -s "$embed/layer.xz" ] && [ "$(cat "$embed/version" 2>/dev/null)" = "$version" ]; then
	exit 0
fi
echo "building skep/registry and skep/gateway" >&2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/root/var/lib/registry" "$work/root/tmp" "$work/out"
CGO_ENABLED=0 go build -trimpath -buildvcs=false -tags grpcnotrace -ldflags '-s -w -buildid=' -o "$work/root/registry" ./cmd/servers
chmod -R 755 "$work/root"
ln -s registry "$work/root/gateway"
pack() { # pack NAME CONFIG
	scripts/pack-image.sh "$work/root" "$work/$1.tar" 2026-01-01T00:00:00Z "$arch" "$2" "skep/$1:latest"
}
pack registry '{"Entrypoint":["/registry"],"ExposedPorts":{"5000/tcp":{}},"Volumes":{"/var/lib/registry":{}},"StopSignal":"SIGTERM"}'
pack gateway '{"Entrypoint":["/gateway"],"StopSignal":"SIGTERM"}'

# The layer is the first file of both archives, after a header of 512 bytes.
tar -C "$work" -xf "$work/registry.tar" layer.tar
shared=$(($(wc -c <"$work/layer.tar") + 512))
filter= # the daemon's xz reader has no filter for arm64
[ "$arch" != amd64 ] || filter=--x86
head -c $shared "$work/registry.tar" | xz -T1 $filter --lzma2=preset=6,dict=16MiB >"$work/out/layer.xz"
for name in registry gateway; do
	tail -c +$((shared + 1)) "$work/$name.tar" | xz -T1 -0 >"$work/out/$name.xz"
done
printf 'sha256:%s\n' "$(sha256sum <"$work/layer.tar" | cut -d' ' -f1)" >"$work/out/digest"
rm -f "$embed/version"
mv "$work"/out/* "$embed/"
printf '%s\n' "$version" >"$embed/version"
