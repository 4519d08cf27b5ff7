#!/usr/bin/env bash
# Prints what the packaging scripts need to know about the version of these sources.
#
#   version.sh program   as the program shows it: 1.2.0, or between releases 1.2.0-dev+1a2b3c4
#   version.sh debian    as dpkg needs it:        1.2.0, or 1.2.0~dev.20261226144400+1a2b3c4
#   version.sh date      the date of the newest release
#
# For dpkg, "~" sorts before the release, and the commit's time puts two builds in order.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=$(sed -n 's/^const version = "\(.*\)"$/\1/p' cmd/fencepost/version.go)
source_commit=$(make -s --no-print-directory source-commit)
commit=${source_commit%.modified}
commit_suffix=
time_suffix=
if [[ $version == *-dev && -n $commit ]]; then
  commit_suffix=+${commit:0:7}${source_commit#"$commit"}
  if [[ -e .git ]]; then
    time_suffix=.$(TZ=UTC git log -1 --no-show-signature --format=%cd --date=format-local:%Y%m%d%H%M%S "$commit")
  fi
fi

case ${1:-} in
  program) echo "$version$commit_suffix" ;;
  debian) echo "${version/-/'~'}$time_suffix$commit_suffix" ;;
  date) sed -n '/^## \[.*\] - /{s///p;q;}' CHANGELOG.md ;;
  *)
    echo "version.sh: say what to print: program, debian or date" >&2
    exit 2
    ;;
esac
