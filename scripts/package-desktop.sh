#!/usr/bin/env bash
# package-desktop.sh OUT OS_ARCH…: builds the command line for macOS and Windows, and packs it into
# OUT/skep_VERSION_OS_ARCH.tar.gz. scripts/packages.sh calls this, with $LDFLAGS and $VERSION.
set -euo pipefail
cd "$(dirname "$0")/.."
out=$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"
top=skep-$VERSION
for platform; do
	echo "building skep for $platform" >&2
	rm -rf "${work:?}/$top"
	install -D -m 644 LICENSE "$work/$top/LICENSE"
	GOOS=${platform%_*} GOARCH=${platform#*_} go build -ldflags "$LDFLAGS" -o "$work/$top/skep$(GOOS=${platform%_*} go env GOEXE)" ./cmd/desktop
	tar -C "$work" --sort=name --mtime="@${SOURCE_DATE_EPOCH:-$(git show -s --format=%ct)}" --owner=0 --group=0 --numeric-owner -c "$top" |
		gzip -n >"$out/skep_${VERSION}_$platform.tar.gz"
done
