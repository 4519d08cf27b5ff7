#!/usr/bin/env bash
# Runs the Python client's tests on the oldest and the newest Python that it supports, side by side.
# It needs micromamba, which installs them from conda-forge into a temporary directory.
#
#   pythons.sh [VERSION...]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../client/python"
versions=("$@")
(($# > 0)) || versions=(3.9 3.14)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for version in "${versions[@]}"; do
  micromamba create -q -y -p "$work/$version" -c conda-forge "python=$version" freezegun pytest >/dev/null
done

pids=()
for version in "${versions[@]}"; do
  FENCEPOST_TEST_TOOLS=all "$work/$version/bin/python" -m unittest --buffer >"$work/$version.log" 2>&1 &
  pids+=($!)
done

status=0
for i in "${!versions[@]}"; do
  wait "${pids[i]}" || status=1
  echo "Python ${versions[i]}:"
  cat "$work/${versions[i]}.log"
done
exit "$status"
