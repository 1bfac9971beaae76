#!/bin/sh
# sysroot.sh ARCH DIR PACKAGE…: unpacks Debian's packages for another architecture into DIR,
# without what they depend on. They come from $DEBIAN_MIRROR, or else from the machine's own sources,
# by an apt with lists of its own: the machine's dpkg never hears of the architecture. Their versions
# are in DIR/versions.
set -eu
arch=$1 dir=$2
shift 2
echo "fetching $* for $arch" >&2
new=$dir.new
rm -rf "$new"
mkdir -p "$new/apt/lists/partial" "$new/apt/archives/partial"
: >"$new/apt/status"
if [ -n "${DEBIAN_MIRROR:-}" ]; then
	echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $DEBIAN_MIRROR bookworm main" >"$new/apt/sources.list"
fi
apt() {
	[ -z "${DEBIAN_MIRROR:-}" ] || set -- -o "Dir::Etc::SourceList=$new/apt/sources.list" -o Dir::Etc::SourceParts=/dev/null "$@"
	apt-get -qq -o "APT::Architecture=$arch" -o "APT::Architectures=$arch" -o APT::Sandbox::User=root \
		-o "Dir::State=$new/apt" -o "Dir::State::status=$new/apt/status" -o "Dir::Cache=$new/apt" \
		-o Acquire::Languages=none "$@"
}
apt update || true # a source that lacks the architecture may not be needed
if ! (cd "$new/apt/archives" && apt download "$@"); then
	rm -rf "$new"
	echo "apt did not get $* for $arch. If this machine's sources are not Debian's, as on Ubuntu, install" >&2
	echo "debian-archive-keyring, set DEBIAN_MIRROR to the URL of a Debian mirror, and run this again." >&2
	exit 1
fi
for deb in "$new"/apt/archives/*.deb; do
	dpkg-deb -x "$deb" "$new"
	dpkg-deb --show --showformat='${Package} ${Version}\n' "$deb" >>"$new/versions"
done
rm -rf "$new/apt"
mv -T "$new" "$dir"
