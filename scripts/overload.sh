#!/usr/bin/env bash
# Three nodes that share one processor, floods of requests and of streams from another, and 500 holders that
# renew leases of 5 s. Exit 1 if one of them lost its lease, if the leader changed, or if a flood did not land.
#
#   scripts/overload.sh                       three minutes
#   SECURE=1 scripts/overload.sh              with TLS and permissions
#   scripts/overload.sh -mix 10m -time 1m     how long the first flood takes, and each other
#   scripts/overload.sh -floods streams,unread-streams    only these
#   scripts/overload.sh -floods refused-streams -busy 1   with an endless loop on the nodes' processor
#   scripts/overload.sh -floods mix -procs 2              with two threads for each node, as under a container's limit of one CPU
#   scripts/overload.sh -floods mix -kill-leader-after 5s    passes if the successor stays, even if leases are lost
#
# Environment: SECURE=1, FENCEPOST_BIN (bin/fencepost, built if missing). Needs two processors and taskset.
set -euo pipefail
unset CDPATH

if [[ ${SECURE:-0} != [01] ]]; then
  echo "overload: SECURE must be 0 or 1, not '$SECURE'" >&2
  exit 2
fi
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
bin=${FENCEPOST_BIN:-$root/bin/fencepost}
mkdir -p "$root/bin"
[[ -x $bin ]] || (cd "$root" && go build -o "$bin" ./cmd/fencepost)
(cd "$root" && go build -o bin/chaos ./scripts/cmd/chaos)
unset FENCEPOST_BIN # the nodes read FENCEPOST_<FLAG> themselves
ulimit -n "$(ulimit -Hn)"
exec taskset -c 1 "$root/bin/chaos" overload -bin "$bin" -secure="${SECURE:-0}" "$@"
