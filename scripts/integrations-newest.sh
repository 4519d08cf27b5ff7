#!/usr/bin/env bash
# Tests the integrations with the newest versions of their libraries that this Go can build.
# Their go.mod has the oldest.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/../integrations"
go=${GO:-go}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export GOWORK=off

# get_newest MODULE goes back from its latest version while that needs a newer Go.
get_newest() {
  local query=latest version
  for _ in {1..20}; do
    version=$("$go" list -modfile "$work/go.mod" -mod mod -m -f '{{.Version}}' "$1@$query")
    if "$go" get -modfile "$work/go.mod" "$1@$version" 2>&1 | tee "$work/out"; then
      return
    fi
    grep -q 'requires go >=' "$work/out" || return 1
    query="<$version"
  done
  return 1
}

cp go.mod go.sum "$work"
root=$("$go" list -C .. -m)
"$go" mod edit -require="$root@v0.0.0" -replace="$root=.." "$work/go.mod"
for library in github.com/go-co-op/gocron/v2 github.com/pressly/goose/v3 github.com/jackc/pgx/v5 k8s.io/client-go; do
  get_newest "$library"
done
"$go" test -modfile "$work/go.mod" -mod mod -count 1 ./gocron ./goose ./k8s ./pgx
