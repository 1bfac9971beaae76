#!/bin/sh
# checksums.sh DIR VERSION: writes DIR/SHA256SUMS for the packages of a version. scripts/packages.sh
# calls this.
set -eu
cd "$1"
sha256sum "skep_$2_"* >SHA256SUMS
