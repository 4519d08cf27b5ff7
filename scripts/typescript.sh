#!/usr/bin/env bash
# Tests the TypeScript client and its pg adapter on Node.js, on a Bun on which the fence works,
# and on Bun 1.3, where the fence must refuse to start.
# It needs npm, PostgreSQL and micromamba, which installs the old Bun into a temporary directory.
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

npm install --prefix "$work/bun" --ignore-scripts --prefer-offline --no-audit --no-fund --no-update-notifier bun@1.5.0 >/dev/null
bun_builds=("$work"/bun/node_modules/@oven/*/bin)
node --version
PATH=${bun_builds[0]}:$PATH npm test --ignore-scripts # skips pretest, which would compile again

micromamba create -q -y -p "$work/old-bun" -c conda-forge bun=1.3 >/dev/null
PATH=$work/old-bun/bin:$PATH node --throw-deprecation --test test/postgres/bun.mjs
