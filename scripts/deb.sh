#!/usr/bin/env bash
# Makes a Debian package of a fencepost program for Linux, in dist/: scripts/deb.sh bin/fencepost
set -euo pipefail
program=$(realpath "${1:?deb.sh: name the program: deb.sh bin/fencepost}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022

version=$(sed -n 's/^const version = "\(.*\)"$/\1/p' cmd/fencepost/version.go)
arch=$(go version -m "$program" | sed -n 's/^\tbuild\tGOARCH=//p') # Debian has the same names
# The same sources make the same bytes: all files have the date of the release.
SOURCE_DATE_EPOCH=$(date -u -d "$(sed -n "s/^## \[$version\] - //p" CHANGELOG.md)" +%s)
export SOURCE_DATE_EPOCH

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
put() { install -D -m "$1" "$2" "$root$3"; }
put 755 "$program" /usr/bin/fencepost
put 644 deploy/fencepost.service /usr/lib/systemd/system/fencepost.service
sed -i 's|/usr/local/bin/|/usr/bin/|' "$root/usr/lib/systemd/system/fencepost.service"
put 644 deploy/sysusers.conf /usr/lib/sysusers.d/fencepost.conf
put 644 deploy/fencepost.yaml /etc/fencepost/fencepost.yaml
put 644 NOTICE /usr/share/doc/fencepost/copyright
put 644 CHANGELOG.md /usr/share/doc/fencepost/CHANGELOG.md
put 644 deploy/nginx.conf /usr/share/doc/fencepost/deploy/nginx.conf
# Errors, alerts and the configuration file name pages of the manual.
find README.md docs -name '*.md' -o -name '*.png' | while read -r page; do put 644 "$page" "/usr/share/doc/fencepost/$page"; done
for script in postinst prerm postrm; do put 755 "deploy/debian/$script" "/DEBIAN/$script"; done
echo /etc/fencepost/fencepost.yaml >"$root/DEBIAN/conffiles"
cat >"$root/DEBIAN/control" <<END
Package: fencepost
Version: $version
Architecture: $arch
Maintainer: ${MAINTAINER:-fencepost <root@localhost>}
Section: admin
Priority: optional
Depends: systemd
Installed-Size: $(du -sk --apparent-size "$root" | cut -f1)
Description: lock service with fencing tokens
 A cluster of 3 or 5 nodes that lets one process at a time work on something.
 Every lock comes with a number, and storage that checks it refuses the writes
 of a process that has lost its lock without noticing.
END
chmod 755 "$root" # mktemp makes it for its user alone
mkdir -p dist
dpkg-deb --root-owner-group --build "$root" "dist/fencepost_${version}_$arch.deb" >&2
