#!/usr/bin/env bash
# Tests the TypeScript client and its pg adapter on the machine's Node, and again on the newest.
# It needs npm, PostgreSQL and micromamba, which installs the newest Node into a temporary directory.
#
#   typescript.sh [installed | newest]   only on that Node
#
# Environment: FENCEPOST_BIN (built from the checkout).
set -euo pipefail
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
  node --version
  npm test --ignore-scripts # skips pretest, which would compile again
fi
if [[ ${1:-} != installed ]]; then
  micromamba create -q -y -p "$work/node" -c conda-forge nodejs >/dev/null
  PATH=$work/node/bin:$PATH
  node --version
  npm test --ignore-scripts
fi
