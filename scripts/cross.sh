#!/usr/bin/env bash
# Compiles and vets the product for the systems that no test runs on. It runs nothing.
# For macOS, it also vets all tests and tools.
#
#   cross.sh [OS/ARCH...]   by default darwin/arm64 and windows/amd64
#
# With QUICK=1 it only checks the types, which takes seconds.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
go=${GO:-go}
product=(./client/... ./cluster/... ./cmd/... ./fsm/... ./guard/... ./httpapi/...)
(($#)) || set -- darwin/arm64 windows/amd64
if [[ ${QUICK:-} == 1 ]]; then
  for platform in "$@" linux/arm64; do
    packages=("${product[@]}")
    [[ $platform != darwin/* ]] || packages=(-test ./...)
    "$go" run ./scripts/cmd/typecheck "$platform" "${packages[@]}"
    echo "ok  $platform"
  done
  exit 0
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The tests need Unix, and vet has no flag that leaves them out. An overlay hides them.
hidden=$(find "${product[@]%/...}" -name '*_test.go' | sed 's/.*/"&": ""/' | paste -sd, -)
echo "{\"Replace\": {$hidden}}" >"$work/overlay.json"

# Nothing runs, so the compiler need not optimize. That saves about a quarter of its time.
quick='-gcflags=all=-N -l -dwarf=false'

for platform; do
  target=(env CGO_ENABLED=0 "GOOS=${platform%/*}" "GOARCH=${platform#*/}" "$go")
  "${target[@]}" build "$quick" -ldflags=-w -o "$work/fencepost" ./cmd/fencepost
  packages=(-overlay "$work/overlay.json" "${product[@]}")
  [[ $platform != darwin/* ]] || packages=(./...)
  "${target[@]}" vet "$quick" "${packages[@]}"
  echo "ok  $platform"
done
