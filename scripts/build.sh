#!/usr/bin/env bash
# build.sh runtime|programs: builds the parts that skepd embeds, and with "programs" also skepd and skep in $OUT. It
# names each step. A step does nothing if its result is up to date. `make runtime` and `make build` call this.
set -euo pipefail
cd "$(dirname "$0")/.."
ldflags=${GO_LDFLAGS:-} number=0 steps=6
[ "$1" = runtime ] || steps=8

# step NAME COMMAND…: runs a command, without the hundreds of lines in which Go lists the modules that it fetches.
step() {
	printf '[%d/%d] %d:%02d  %s\n' $((++number)) $steps $((SECONDS / 60)) $((SECONDS % 60)) "$1"
	"${@:2}" 2>&1 | sed -u '/^go: downloading /d; s/^/      /'
} >&2

tools() { scripts/deps.sh && scripts/toolchain.sh check; }

step "Debian's packages and Go" tools
step 'runc, the shim, its logger and init' scripts/build-runtime.sh
step 'restic (2 minutes the first time)' scripts/build-restic.sh
step 'the image skep/whoami' scripts/build-whoami.sh
step 'the images skep/gateway and skep/registry' scripts/build-servers.sh
step 'the licences' scripts/build-licenses.sh
[ "$1" != runtime ] || exit 0
step 'skepd (4 minutes the first time)' go build -ldflags "$ldflags" -o "$OUT/skepd" ./cmd/skep
step skep go build -ldflags "$ldflags" -o "$OUT/skep" ./cmd/client
du -h --apparent-size "$OUT/skep" "$OUT/skepd" | awk '{print "built " $2 ", " $1}'
