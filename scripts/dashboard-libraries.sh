#!/bin/sh
# Copies the libraries of the dashboard from npm to internal/client/dashboard/libraries, where they
# are part of the repository: a build needs no npm. package.json there names their versions, and
# package-lock.json their hashes. Run it after changing a version.
set -eu
cd "$(dirname "$0")/../internal/client/dashboard/libraries"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cp package.json package-lock.json "$tmp"
npm ci --prefix "$tmp" --ignore-scripts --no-audit --no-fund >&2
from=$tmp/node_modules
copy() { # copy FILE NAME: without the address of a source map, which is not served
	sed '/^\/[/*]# sourceMappingURL=/d' "$from/$1" >"$2"
}
copy @xterm/xterm/lib/xterm.mjs xterm.mjs
copy @xterm/xterm/css/xterm.css xterm.css
copy @xterm/xterm/LICENSE LICENSE.xterm
copy @xterm/addon-fit/lib/addon-fit.mjs addon-fit.mjs
copy uplot/dist/uPlot.iife.min.js uPlot.iife.min.js
copy uplot/dist/uPlot.min.css uPlot.min.css
copy uplot/LICENSE LICENSE.uPlot
