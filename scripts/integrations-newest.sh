#!/usr/bin/env bash
# Tests the integrations with the newest versions of their libraries. Their go.mod has the oldest.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/../integrations"
go=${GO:-go}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export GOWORK=off
cp go.mod go.sum "$work"
root=$("$go" list -C .. -m)
"$go" mod edit -require="$root@v0.0.0" -replace="$root=.." "$work/go.mod"
"$go" get -modfile "$work/go.mod" github.com/go-co-op/gocron/v2 github.com/pressly/goose/v3 github.com/jackc/pgx/v5 k8s.io/client-go
"$go" test -modfile "$work/go.mod" -mod mod -count 1 ./gocron ./goose ./k8s ./pgx
