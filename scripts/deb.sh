#!/usr/bin/env bash
# Makes a Debian package of a fencepost program for Linux, in dist/: scripts/deb.sh bin/fencepost
set -euo pipefail
unset CDPATH
program=$(realpath "${1:?deb.sh: name the program: deb.sh bin/fencepost}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022

VERSION=$(scripts/version.sh debian)
ARCH=$(go version -m "$program" | sed -n 's/^\tbuild\tGOARCH=//p')
# The same sources make the same bytes: all files have the date of the newest release.
SOURCE_DATE_EPOCH=$(date -u -d "$(scripts/version.sh date)" +%s)
STAGE=$(mktemp -d)
trap 'rm -rf "$STAGE"' EXIT
export VERSION ARCH SOURCE_DATE_EPOCH STAGE PROGRAM=$program MAINTAINER=${MAINTAINER:-fencepost <root@localhost>}

for unit in fencepost.service fencepost-backup.service; do
  sed 's|/usr/local/bin/|/usr/bin/|' "deploy/$unit" >"$STAGE/$unit"
done
# Errors, alerts and the configuration file name pages of the manual.
scripts/manual.sh "$STAGE/doc"
install -m 644 NOTICE "$STAGE/doc/copyright"
find "$STAGE" -exec touch -d "@$SOURCE_DATE_EPOCH" {} + # nfpm keeps the times in a tree
mkdir -p dist
nfpm=$(env -u GOOS -u GOARCH go tool -C deploy/debian/nfpm -n nfpm)
"$nfpm" package --packager deb --config deploy/debian/nfpm/nfpm.yaml --target "dist/fencepost_${VERSION}_$ARCH.deb" >&2
