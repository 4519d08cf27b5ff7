#!/usr/bin/env bash
# Fuzzes the parsers of untrusted input, one target after the other.
#
#   scripts/fuzz.sh [TIME]     for each target (60s); 5000x is so many inputs
#
# With QUICK=1 the inputs are not guided by coverage. That saves compiling everything again, and a short run gains little from it.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
time=${1:-60s}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/out

# fuzz PACKAGE TARGET
fuzz() {
  if [[ ${QUICK:-} == 1 ]]; then
    go test -c -o "$work/tests" "$1"
    (cd "$1" && "$work/tests" -test.run '^$' -test.fuzz "^$2\$" -test.fuzztime "$time" -test.fuzzcachedir "$work/corpus")
  else
    go test -run '^$' -fuzz "^$2\$" -fuzztime "$time" "$1"
  fi
}

grep -rE '^func Fuzz' --include='*_test.go' --exclude-dir={bin,node_modules,target} . | sed -E 's|(.*)/[^/]*:func (Fuzz[A-Za-z0-9]+).*|\1 \2|' | sort | while read -r package target; do
  echo "$target in $package"
  fuzz "$package" "$target" </dev/null 2>&1 | tee "$out"
  inputs=$(sed -nE 's/.*execs: ([0-9]+) .*/\1/p' "$out" | tail -1)
  [[ ${inputs:-0} -gt 0 ]] || { echo "fuzz.sh: $target has tried nothing" >&2; exit 1; }
done
