#!/usr/bin/env bash
# Renames the Go module everywhere: scripts/module.sh github.com/you/fencepost
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

new=${1:-}
if [[ ! $new =~ ^[a-z0-9.-]+\.[a-z]+(/[A-Za-z0-9._-]+)+$ ]]; then
  echo "module.sh: '$new' is no module path: use NAME=github.com/you/fencepost" >&2
  exit 2
fi
old=$(go list -m)
# Packages are "MODULE/...", in code, documentation and patches. The rest is what go.mod files and
# 'go mod edit' say.
grep -rlIF --exclude-dir=.git --exclude-dir=bin --exclude-dir=.cluster "$old" . | OLD=$old NEW=$new xargs perl -pi -e '
  s{"\Q$ENV{OLD}\E/}{"$ENV{NEW}/}g;
  s{^module \Q$ENV{OLD}\E(/|$)}{module $ENV{NEW}$1};
  s{(require[ =])\Q$ENV{OLD}\E([@ ]v0)}{$1$ENV{NEW}$2}g;
  s{(replace[ =])\Q$ENV{OLD}\E( =>|=)}{$1$ENV{NEW}$2}g'
gofmt -w $(grep -rl --include='*.go' "\"$new/" . | grep -v '\.pb\.go$')
echo "The module is $new now. Look at 'git diff', and run 'make pgo test'."
