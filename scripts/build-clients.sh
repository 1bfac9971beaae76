#!/bin/sh
# build-clients.sh CLIENT: builds a client of other people, which the tests drive, into .cache/clients. What is already
# there for the same versions is left alone. prepare.sh calls this.
set -eu
cd "$(dirname "$0")/.."
out=$(realpath -m .cache/clients) # npm fails below a symbolic link
key="$(go env GOVERSION) $(find test/clients test/cfssl -type f | sort | xargs cat scripts/build-clients.sh | sha256sum)"
[ "$(cat "$out/$1.key" 2>/dev/null)" != "$key" ] || exit 0
rm -f "$out/$1.key"
mkdir -p "$out/cli-plugins" "$out/node"
cd test/clients

build() { # build FILE PACKAGE [MODULE VARIABLE]: with the module's version in its variable
	echo "building $1" >&2
	CGO_ENABLED=0 go build -trimpath -o "$out/$1" \
		-ldflags "-s -w ${3:+-X $3/$4=$(go list -m -f '{{.Version}}' "$3")}" "$2"
}

case $1 in
plugins)
	build cli-plugins/docker-compose github.com/docker/compose/v5/cmd github.com/docker/compose/v5 internal.Version
	build cli-plugins/docker-buildx github.com/docker/buildx/cmd/buildx github.com/docker/buildx version.Version
	;;
targets) build targets ./targets ;; # Prometheus' discovery
cfssl) cd ../cfssl && build cfssl github.com/cloudflare/cfssl/cmd/cfssl ;;
docker-debian) # Debian's own docker command, unpacked and not installed
	deb=$(mktemp -d)
	trap 'rm -rf "$deb"' EXIT
	(
		cd "$deb"
		cli=docker.io # in later releases than 12 it has a package of its own
		if apt-cache show docker-cli >/dev/null 2>&1; then cli=docker-cli; fi
		get() { apt-get -qq -o APT::Sandbox::User=root download "$cli"; }
		get 2>/dev/null || { apt-get -qq update && get; }
		dpkg-deb -x ./*.deb .
	)
	cp "$deb/usr/bin/docker" "$out/docker-debian"
	;;
node)
	cp node/package.json node/package-lock.json "$out/node"
	npm ci --prefix "$out/node" --omit=optional --ignore-scripts --no-audit --no-fund >&2
	;;
*) echo "there is no client $1" >&2 && exit 2 ;;
esac
printf '%s' "$key" >"$out/$1.key"
