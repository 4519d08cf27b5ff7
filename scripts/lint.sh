#!/usr/bin/env bash
# The linters beyond 'make lint': shellcheck, ruff, mypy, eslint, and vet and staticcheck in the
# other Go modules. They look at the files that release 0.1.0 did not have. .ci/run installs them.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
staticcheck=${STATICCHECK:?run this with make lint-all}
# A file that has only moved is not new, however many others have moved too.
added=$(git diff --name-only --find-renames -l0 --diff-filter=A 28f7d6a)

# on PATTERN COMMAND... runs the command on the new files whose names match, if there are any.
on() { { grep -P "$1" <<<"$added" || true; } | xargs -r -d '\n' "${@:2}"; }

on '\.sh$' shellcheck
on '^(?!client/python/).*\.py$' ruff check --no-cache --target-version py315
on '^(?!client/python/|.*/(test_|testdata/)).*\.py$' mypy --strict --cache-dir /dev/null
(cd client/python && ruff check --no-cache . && mypy --cache-dir /dev/null fencepost _fencepost_pytest.py conformance benchmarks)
on '^(?!client/typescript/).*\.[cm]?js$' eslint --config .ci/eslint.config.cjs
# tsc, eslint, and whether the types match the OpenAPI document ('npm run generate' renews them).
(cd client/typescript && npm ci --prefer-offline --ignore-scripts && npm run lint)
for module in $(git ls-files '*/go.mod'); do
  dir=${module%/go.mod}
  [[ -n $(git ls-files "$dir/*.go") ]] || continue
  go vet -C "$dir" -tags "$TAGS" ./...
  if grep -q "^$dir/.*\.go$" <<<"$added"; then
    (cd "$dir" && go run "$staticcheck" -tags "$TAGS" ./...)
  fi
done
