#!/usr/bin/env bash
# Tests the TypeScript client and its pg adapter on the machine's Node, and again on the newest.
# The first run also tests Bun 1.3, where the fence must refuse to start, and the second a Bun on which it works.
# It needs npm, PostgreSQL and micromamba, which installs the old Bun and the newest Node into a temporary directory.
#
#   typescript.sh [installed | newest]   only on that Node
#
# Environment: FENCEPOST_BIN (built from the checkout).
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
FENCEPOST_BIN=$(scripts/test-program.sh)
export FENCEPOST_BIN

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Work in a copy, because other targets may read or lint client/typescript at the same time.
scripts/test-typescript.sh . "$work/client/typescript"
ln -s "$PWD/scripts" "$PWD/testdata" "$work"
cd "$work/client/typescript"

if [[ ${1:-} != newest ]]; then
  micromamba create -q -y -p "$work/old-bun" -c conda-forge bun=1.3 >/dev/null
  node --version
  PATH=$work/old-bun/bin:$PATH npm test --ignore-scripts # skips pretest, which would compile again
fi
if [[ ${1:-} != installed ]]; then
  micromamba create -q -y -p "$work/node" -c conda-forge nodejs >/dev/null
  npm install --prefix "$work/bun" --ignore-scripts --prefer-offline --no-audit --no-fund --no-update-notifier bun@1.5.0 >/dev/null
  bun_builds=("$work"/bun/node_modules/@oven/*/bin)
  PATH=$work/node/bin:${bun_builds[0]}:$PATH
  node --version
  npm test --ignore-scripts
fi
