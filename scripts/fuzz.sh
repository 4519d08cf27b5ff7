#!/usr/bin/env bash
# Fuzzes the parsers of untrusted input, one target after the other.
#
#   scripts/fuzz.sh [TIME]     for each target (60s); 5000x is so many inputs
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
time=${1:-60s}
out=$(mktemp)
trap 'rm -f "$out"' EXIT
grep -rE '^func Fuzz' --include='*_test.go' . | sed -E 's|(.*)/[^/]*:func (Fuzz[A-Za-z0-9]+).*|\1 \2|' | sort | while read -r package target; do
  echo "$target in $package"
  go test -run '^$' -fuzz "^$target\$" -fuzztime "$time" "$package" </dev/null | tee "$out"
  inputs=$(sed -nE 's/.*execs: ([0-9]+) .*/\1/p' "$out" | tail -1)
  [[ ${inputs:-0} -gt 0 ]] || { echo "fuzz.sh: $target has tried nothing" >&2; exit 1; }
done
