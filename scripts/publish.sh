#!/usr/bin/env bash
# Builds and signs the release of the tag $TAG, and publishes it on GitHub with its section of the changelog.
# $SIGNING_KEY names the key's file, or $SIGNING_KEY_TEXT is the key itself. With the argument "check", it only checks
# the tag. `make publish` and `make check-tag` call this.
set -euo pipefail
cd "$(dirname "$0")/.."
version=$(cat VERSION) dist=${DIST:-dist}

refuse() {
	echo "$1" >&2
	exit 1
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

[ "${TAG:-}" = "v$version" ] || refuse "VERSION is $version, so TAG must be v$version, not '${TAG:-}'."
[ "$(git rev-parse -q --verify "refs/tags/$TAG^{commit}")" = "$(git rev-parse HEAD)" ] || refuse "The tag $TAG is not checked out."
[ -z "$(git status --porcelain)" ] || refuse "The work tree has changes that are not committed."
awk -v version="$version" '/^## / {inside = $2 == version && tolower($0) !~ /unreleased/; next} inside' CHANGELOG.md >"$work/notes"
[ -s "$work/notes" ] || refuse "CHANGELOG.md has no section $version, or calls it unreleased."
[ "${1:-}" != check ] || exit 0
[ -n "${SIGNING_KEY:-}${SIGNING_KEY_TEXT:-}" ] || refuse "A release is signed: set SIGNING_KEY or SIGNING_KEY_TEXT."

scripts/deps.sh packages
scripts/deps.sh publish
if [ -z "${SIGNING_KEY:-}" ]; then
	SIGNING_KEY=$work/key
	(umask 077 && printf '%s\n' "$SIGNING_KEY_TEXT" >"$SIGNING_KEY")
	ssh-keygen -y -P '' -f "$SIGNING_KEY" >"$SIGNING_KEY.pub"
fi
[ -r "$SIGNING_KEY" ] || refuse "The key $SIGNING_KEY cannot be read."
gh api --silent "repos/{owner}/{repo}/git/ref/tags/$TAG" || refuse "GitHub does not show the tag $TAG. Push it, and log in with: gh auth login"
env -u SIGNING_KEY_TEXT -u GH_TOKEN make --no-print-directory release SIGNING_KEY="$SIGNING_KEY" DIST="$dist"

# A release's page is not in the repository, so links to the manual need their whole address.
sed -i -E "s#\]\(([^):]+)\)#](https://github.com/${GH_REPO:-skep-dev/skep}/blob/$TAG/\1)#g" "$work/notes"
cp "$SIGNING_KEY.pub" "$work/skep-release.pub"
gh release create "$TAG" --title "skep $version" --notes-file "$work/notes" \
	"$dist/skep_${version}_"* "$dist/SHA256SUMS" "$dist/SHA256SUMS.sig" "$work/skep-release.pub"
