#!/usr/bin/env bash
# Copies the compiled TypeScript client of a source tree into a directory, with its node_modules.
# The suites share one build in the tree's bin/test, which is made again when a source file changes.
#
#   test-typescript.sh TREE DIRECTORY
set -euo pipefail
unset CDPATH
tree=$(realpath "${1:?name the source tree}")
destination=${2:?name the directory to fill}
build=$tree/bin/test/typescript

sources() {
  (cd "$tree/client/typescript" && tar -c --sort=name --mtime=@0 --exclude=node_modules --exclude=dist -- .npmrc *)
}

mkdir -p "$tree/bin/test" "$destination"
exec 3>"$build.lock"
flock 3
wanted=$(sources | sha256sum)
if [[ ! -f $build/.built || $(<"$build/.built") != "$wanted" ]]; then
  rm -rf "$build"
  mkdir "$build"
  sources | tar -x --touch --no-same-owner -C "$build"
  (cd "$build" && npm ci --prefer-offline --ignore-scripts && npm run prepare)
  echo "$wanted" >"$build/.built"
fi
cp -R "$build/." "$destination"
