#!/usr/bin/env bash
# Runs a command as the user nobody, in a source archive of the current directory: as-user.sh DIR COMMAND...
# DIR is empty, and everybody can reach it. Start this as root, in a mount namespace of its own.
set -euo pipefail
home=$1
shift
mount -t tmpfs -o mode=755 none "$home"
sources="$home/My Projécts/fencepost"
mkdir -p "$sources" "$home"/{goroot,modules,cache,overlay}

git=(git --git-dir "$home/git" --work-tree .)
"${git[@]}" init -q
"${git[@]}" add --all
"${git[@]}" archive "$("${git[@]}" write-tree)" | tar -x -C "$sources"

# The user gets root's Go, modules and build cache. What it adds to the cache goes to an overlay.
mkdir -p "$home"/added/{{0..9},{a..f}}{{0..9},{a..f}}
date +%s >"$home/added/trim.txt"
chown -R nobody: "$home"
mount --bind -o ro "$(go env GOROOT)" "$home/goroot"
mount --bind -o ro "$(go env GOMODCACHE)" "$home/modules"
mount -t overlay -o "lowerdir=$(go env GOCACHE),upperdir=$home/added,workdir=$home/overlay" none "$home/cache"

cd "$sources"
export HOME=$home USER=nobody LOGNAME=nobody PATH=$home/goroot/bin:$PATH
export GOROOT=$home/goroot GOMODCACHE=$home/modules GOCACHE=$home/cache GOPATH=$home/go GOPROXY=off
exec setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups "$@"
