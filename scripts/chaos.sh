#!/usr/bin/env bash
# Three or five nodes, a load, and faults of all kinds; every answer is checked. It ends
# with a table of the outage that each fault caused, and the line "N passed, N failed".
# Exit 1 if any failed, 2 if a run could not be carried through. What it does:
# scripts/cmd/chaos/doc.go. How to add a fault: scripts/cmd/chaos/faults/doc.go.
#
#   scripts/chaos.sh                                  every nemesis, about twenty minutes
#   NODES=5 scripts/chaos.sh                          the same with five nodes; both may run at once
#   SECURE=1 scripts/chaos.sh                         with TLS and permissions
#   NEMESIS=kill-leader,power-cut scripts/chaos.sh    only these
#   KILLS=20 scripts/chaos.sh                         as NEMESIS=kill-leader HITS=20
#   scripts/chaos.sh -soak 1h                         mixed faults on one cluster, and a search for leaks
#   scripts/chaos.sh -list                            the table of nemeses
#
# Environment: NODES (3 or 5), SECURE=1, NEMESIS, HITS, SEED, KILLS, MAX_OUTAGE (2s, of kill-leader),
# MAX_STALL (4s: how long a connected, healthy majority may go without a commit),
# ROUND_TRIP (0s; with 30ms between the nodes, faults land while appends overlap),
# RELEASE=1 (the volumes of a release), KEEP=1 (keep the
# logs of passing runs, too), FENCEPOST_BIN (bin/fencepost, built if missing). Needs
# root, iproute2 and nftables for all but the faults that drop no packets, and strace,
# e2fsprogs and util-linux for those of disks; as root it installs what is missing where
# apt-get can.
set -euo pipefail
unset CDPATH

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
bin=${FENCEPOST_BIN:-$root/bin/fencepost}

fail() {
  echo "chaos: $*" >&2
  exit 2
}

need() { # command, package
  if command -v "$1" >/dev/null; then return 0; fi
  if command -v apt-get >/dev/null; then
    echo "chaos: installing $2" >&2
    { apt-get install -y "$2" || { apt-get update && apt-get install -y "$2"; }; } >/dev/null 2>&1 || true
  fi
  command -v "$1" >/dev/null || fail "$1 is missing: install $2"
}

[[ $(uname -s) == Linux ]] || fail "this needs Linux, and root for most faults; on $(uname -s), try 'make kill-leaders'"
nodes=${NODES:-3}
[[ $nodes == [35] ]] || fail "NODES must be 3 or 5, not '$nodes'"
arguments=(-nodes "$nodes")
if [[ -n ${KILLS:-} ]]; then
  [[ $KILLS =~ ^[1-9][0-9]*$ ]] || fail "KILLS must be a number, not '$KILLS'"
  NEMESIS=${NEMESIS:-kill-leader} HITS=${HITS:-$KILLS}
fi
[[ ${SECURE:-0} == [01] ]] || fail "SECURE must be 0 or 1, not '$SECURE'"
[[ ${SECURE:-} != 1 ]] || arguments+=(-secure)
[[ -z ${NEMESIS:-} ]] || arguments+=(-nemesis "$NEMESIS")
[[ -z ${HITS:-} ]] || arguments+=(-hits "$HITS")
[[ -z ${SEED:-} ]] || arguments+=(-seed "$SEED")
[[ -z ${MAX_OUTAGE:-} ]] || arguments+=(-max-outage "$MAX_OUTAGE")
[[ -z ${MAX_STALL:-} ]] || arguments+=(-max-stall "$MAX_STALL")
[[ -z ${ROUND_TRIP:-} ]] || arguments+=(-round-trip "$ROUND_TRIP")
[[ ${RELEASE:-} != 1 ]] || arguments+=(-release)
[[ ${KEEP:-} != 1 ]] || arguments+=(-keep)

if ((EUID == 0)); then
  need ip iproute2
  need nft nftables
  need strace strace
  need mkfs.ext4 e2fsprogs
  need fsfreeze util-linux
fi
[[ -x $bin ]] || (cd "$root" && go build -o "$bin" ./cmd/fencepost) || fail "building $bin failed"
mkdir -p "$root/bin"
tool=$root/bin/chaos-$nodes # a run of the other size may be building its own
(cd "$root" && go build -o "$tool" ./scripts/cmd/chaos) || fail "building the load failed"
# The nodes read FENCEPOST_<FLAG> themselves; this one is none of theirs.
unset FENCEPOST_BIN
exec "$tool" -bin "$bin" "${arguments[@]}" "$@"
