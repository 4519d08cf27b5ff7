#!/usr/bin/env bash
# Runs a private database server for the tests of an adapter, until standard input closes.
# scripts/tests/databases/serve describes its output, the database and the exit codes.
#
#   test-database.sh postgres|mysql|mariadb
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
mkdir -p bin/test
# The lock keeps one caller from starting a program that another is still writing.
flock bin/test/database.lock "${GO:-go}" build -C scripts/tests/databases -buildvcs=false -ldflags=-w -o "$PWD/bin/test/database" ./serve >&2
exec bin/test/database "$@"
