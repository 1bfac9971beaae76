#!/usr/bin/env bash
# packages.sh ARCH…: builds skep for each architecture and packs it into $DIST, with a list of
# sums. What this machine runs is built in any case: it writes the contents of the packages, and
# is the program that the tests use. `make packages` calls this.
set -euo pipefail
cd "$(dirname "$0")/.."
dist=${DIST:-dist} own=$(go env GOHOSTARCH) programs=${OUT:-bin}
desktop=${DESKTOP:-} ldflags=${LDFLAGS:-}
unset LDFLAGS # gcc would read it
export VERSION=${VERSION:-$(cat VERSION)} SKEP=$programs/skep

scripts/deps.sh packages
for arch; do [ "$arch" = "$own" ] || scripts/deps.sh "$arch"; done # one apt at a time

# Everything runs as early as it can, so that no core waits for a linker or a compressor.
make --no-print-directory build GOARCH="$own" OUT="$programs" &
building=$! others=() packing=()
for arch; do
	[ "$arch" != "$own" ] || continue
	make --no-print-directory build GOARCH="$arch" OUT="$programs/$arch" &
	others+=("$arch=$!")
done
wait "$building"
if [[ " $* " = *" $own "* ]]; then
	scripts/package.sh "$own" "$programs" "$dist" &
	packing+=($!)
fi
for other in "${others[@]}"; do
	wait "${other#*=}"
	scripts/package.sh "${other%=*}" "$programs/${other%=*}" "$dist" &
	packing+=($!)
done
for pid in "${packing[@]}"; do wait "$pid"; done
# shellcheck disable=SC2086 # a list
LDFLAGS=$ldflags scripts/package-desktop.sh "$dist" $desktop
scripts/checksums.sh "$dist" "$VERSION" "$(cat "$programs/commit")"
cd "$dist"
du -h --apparent-size "skep_${VERSION}_"*
