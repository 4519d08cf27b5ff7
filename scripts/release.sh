#!/usr/bin/env bash
# Makes what a release consists of, in dist/: for each architecture a Debian package and an
# archive with the program, and their checksums. The same sources and the same Go make the same bytes.
#
#   release.sh [ARCH...]   by default amd64 and arm64
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022
version=$(scripts/version.sh program)
date=$(scripts/version.sh date)
go_version=$("${GO:-go}" env GOVERSION)
named=$(sed -n 's/^toolchain //p' go.mod)
echo "building with $go_version"
if ! printf '%s\n' "$named" "$go_version" | sort -CV; then
  echo "release: warning: $go_version is older than $named, which go.mod names, and may lack security fixes. Set GOTOOLCHAIN=$named" >&2
fi
rm -rf dist
(($#)) || set -- amd64 arm64
for arch; do
  name=fencepost_${version}_linux_$arch
  mkdir -p "dist/$name"
  GOOS=linux GOARCH=$arch make -s build BIN="dist/$name/fencepost"
  scripts/deb.sh "dist/$name/fencepost"
  scripts/manual.sh "dist/$name"
  tar --sort=name --mtime="$date UTC" --owner=0 --group=0 --numeric-owner -C dist -c "$name" | gzip -9n >"dist/$name.tar.gz"
  rm -r "dist/$name"
done
cd dist
sha256sum -- * >SHA256SUMS
cat SHA256SUMS
