#!/bin/sh
# build-client.sh ARGUMENT…: `go build` of cmd/client, with a patched copy of the module jsonschema
# (see docs/design/stacks.md). go.mod cannot replace the module, or `go install` would refuse skep.
# `make build` calls this.
set -eu
cd "$(dirname "$0")/.."
module=github.com/santhosh-tekuri/jsonschema/v6
patch=$PWD/third_party/jsonschema/lazy-metaschemas.patch
# Go's cache knows the copy by this path, so it is the same in each build. Other architectures may be built meanwhile.
work=./.cache/client-$(go env GOARCH)

go mod download $module
rm -rf "$work"
mkdir -p "$work"
cp -R "$(go list -m -f '{{.Dir}}' $module)" "$work/jsonschema"
chmod -R u+w "$work"
GIT_CEILING_DIRECTORIES=$PWD/$work git -C "$work/jsonschema" apply "$patch"
cp go.mod go.sum "$work"
go mod edit -replace "$module=$work/jsonschema" "$work/go.mod"
go build -modfile "$work/go.mod" "$@" ./cmd/client
