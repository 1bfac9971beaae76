#!/bin/sh
# checksums.sh DIR VERSION [COMMIT]: writes DIR/SHA256SUMS for the packages of a version. If $SIGNING_KEY names an SSH
# key, it signs that file as SHA256SUMS.sig. scripts/packages.sh calls this.
set -eu
rm -f "$1/SHA256SUMS.sig"
(cd "$1" && sha256sum "skep_$2_"* >SHA256SUMS)
[ -z "${3:-}" ] || echo "# commit $3" >>"$1/SHA256SUMS" # sha256sum skips comments
[ -z "${SIGNING_KEY:-}" ] || ssh-keygen -q -Y sign -n skep-release -f "$SIGNING_KEY" "$1/SHA256SUMS"
