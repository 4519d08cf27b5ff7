#!/usr/bin/env bash
# Tests the SQL guard on the oldest and newest servers that the manual names and conda-forge has.
# 'make databases' uses the machine's own: in CI, Debian's PostgreSQL and MariaDB, and the newest MySQL.
#
#   database-versions.sh [postgres14] [postgres18] [mysql80]
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/tests/databases"

work=$(mktemp -d)
chmod 755 "$work" # the servers run as another user
trap 'rm -rf "$work"' EXIT

# test_on PATTERN PACKAGE... installs a server, puts it first in PATH, and runs the tests that match.
test_on() {
  local pattern=$1 packages=("${@:2}")
  local prefix=$work/${packages[0]//=/-}
  echo "${packages[0]}"
  micromamba create -q -y -p "$prefix" -c conda-forge "${packages[@]}"
  FENCEPOST_TEST_TOOLS=all PATH="$prefix/bin:$PATH" "${GO:-go}" test -count 1 -run "$pattern" ./rules ./fence
}

postgres='^TestLife$/postgres|^TestFiveRules$/postgres/direct/read_committed|^TestConnectionWithAToken$/read_committed|^TestCost'
(($# > 0)) || set -- postgres14 postgres18 mysql80
for server in "$@"; do
  case $server in
    postgres14) test_on "$postgres" postgresql=14 ;;
    postgres18) test_on "$postgres" postgresql=18 ;;
    mysql80) test_on '^Test(Life|FiveRules)$/mysql' mysql-server=8.0.29 mysql-client=8.0.29 ;;
    *)
      echo "there is no server '$server': use postgres14, postgres18 or mysql80" >&2
      exit 2
      ;;
  esac
done
