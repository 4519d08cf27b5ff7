#!/usr/bin/env bash
# Prints the absolute path of the fencepost program for the tests of the clients: $FENCEPOST_BIN if that is set,
# or else bin/test/fencepost, which it builds from this checkout first.
set -euo pipefail
unset CDPATH
if [[ -n ${FENCEPOST_BIN:-} ]]; then
  realpath "$(command -v "$FENCEPOST_BIN" || echo "$FENCEPOST_BIN")"
  exit 0
fi
cd "$(dirname "${BASH_SOURCE[0]}")/.."
mkdir -p bin/test
# The lock keeps one caller from starting a program that another is still writing.
flock bin/test/fencepost.lock "${GO:-go}" build -buildvcs=false -ldflags=-w -o bin/test/fencepost ./cmd/fencepost >&2
echo "$PWD/bin/test/fencepost"
