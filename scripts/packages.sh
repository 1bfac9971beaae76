#!/usr/bin/env bash
# packages.sh ARCH…: builds skep for each architecture and packs it into $DIST, with a list of
# sums. What this machine runs is built in any case: it writes the contents of the packages, and
# is the program that the tests use. `make packages` calls this.
set -euo pipefail
cd "$(dirname "$0")/.."
dist=${DIST:-dist} own=$(go env GOHOSTARCH) programs=${OUT:-bin}
export VERSION=${VERSION:-$(cat VERSION)} SKEP=$programs/skep

scripts/deps.sh packages
make --no-print-directory build GOARCH="$own" OUT="$programs"
packing=()
for arch; do
	from=$programs
	if [ "$arch" != "$own" ]; then
		from=$programs/$arch
		make --no-print-directory build GOARCH="$arch" OUT="$from"
	fi
	scripts/package.sh "$arch" "$from" "$dist" & # while the next one is built
	packing+=($!)
done
for pid in "${packing[@]}"; do wait "$pid"; done
scripts/checksums.sh "$dist" "$VERSION"
cd "$dist"
ls -lh "skep_${VERSION}_"* | awk '{print $5 "\t" $9}'
