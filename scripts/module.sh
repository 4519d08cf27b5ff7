#!/usr/bin/env bash
# Makes the Go modules ready for 'go get'.
#
#   module.sh github.com/you/fencepost   renames them everywhere
#   module.sh --release                  has the integrations require this release's client
#
# 'go get' ignores the replace in integrations/go.mod, so any version that it requires must exist.
# Under a new name none does yet. So it requires none, which gives users the latest, and a go.work
# serves the checkout until the first release.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export GOWORK=off
old=$(go list -m)

fail() {
  echo "module.sh: $1" >&2
  exit 2
}

rename() {
  local new=$1
  [[ $new =~ ^[a-z0-9.-]+\.[a-z]+(/[A-Za-z0-9._-]+)+$ ]] || fail "'$new' is no module path: use NAME=github.com/you/fencepost"
  if [[ $new == "$old" ]]; then
    echo "The module is $new already."
    return
  fi
  go mod edit -droprequire="$old" -dropreplace="$old" integrations/go.mod
  printf '%s\n\nuse (\n\t.\n\t..\n)\n' "$(grep -E '^(go|toolchain) ' go.mod)" >integrations/go.work
  # Packages are "MODULE/...", in code, documentation and patches. The rest is what go.mod files and
  # 'go mod edit' say. The other languages' packages keep their names.
  # shellcheck disable=SC2016 # the variables are Perl's
  grep -rlIFZ --exclude-dir={.git,bin,dist,.cluster,node_modules} --include={'*.go',go.mod,'*.md','*.patch','*.sh'} "$old" . |
    OLD=$old NEW=$new xargs -0 perl -pi -e '
      s{"\Q$ENV{OLD}\E/(?!pg"|testing")}{"$ENV{NEW}/}g;
      s{^module \Q$ENV{OLD}\E(/|$)}{module $ENV{NEW}$1};
      s{(require[ =]|^\t)\Q$ENV{OLD}\E((?:/integrations)?[@ ]v0)}{$1$ENV{NEW}$2}g;
      s{(replace[ =])\Q$ENV{OLD}\E((?:/integrations)?(?: =>|=))}{$1$ENV{NEW}$2}g'
  grep -rlFZ --include='*.go' --exclude='*.pb.go' "\"$new/" . | xargs -0 gofmt -w
  echo "The module is $new now. Look at 'git diff', run 'make test', and commit with integrations/go.work."
}

release() {
  local version
  if [[ ${old%%/*} != *.* ]]; then
    echo "The module has no public address, so there is nothing to do."
    return
  fi
  version=v$(scripts/version.sh program)
  [[ $version != *-dev* ]] || fail "$version is no release: set the version first, as CONTRIBUTING.md says"
  [[ $version == v[01].* ]] || fail "Go needs new module paths for $version, which this script can't make"
  go mod edit -require="$old@$version" -replace="$old=.." integrations/go.mod
  rm -f integrations/go.work integrations/go.work.sum
  echo "Commit this. Then give that commit both tags, and push them: $version integrations/$version"
}

if [[ ${1:-} == --release ]]; then release; else rename "${1:-}"; fi
