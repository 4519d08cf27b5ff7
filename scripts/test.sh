#!/usr/bin/env bash
# Runs the tests of the main Go module, for 'make test', 'make test-rest', 'make test-long' and 'make race'.
#
#   test.sh short [FLAG...]   the server, the command line, the Go client and the guards, with -short
#   test.sh rest [FLAG...]    the other packages, with -short
#   test.sh long [FLAG...]    what -short skips or shrinks
#   test.sh race [FLAG...]    the concurrent packages with -short and the race detector, also in the servers that they start
#
# The flags go to 'go test'. SAMPLE_SEED, a number, chooses half of the packages for the race detector,
# and a sixteenth of the tests that are costly with it.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
go=${GO:-go}
# Most parallel tests wait for other processes, so more of them run than there are cores.
flags=(-timeout 30m -parallel 8 "${@:2}")
# The clusters in fake time make much garbage, and keep little.
export GOGC=${GOGC:-400}

# The packages by what the race detector costs. Sequential ones don't need it.
sequential=() cheap=() costly=()
module=$("$go" list -m)
packages=$("$go" list ./...)
for package in $packages; do
  dir=.${package#"$module"}
  case $dir in
  ./fsm* | ./scripts/testkit/check* | ./docs | ./scripts/cmd/longtests | ./scripts/cmd/typecheck) sequential+=("$dir") ;;
  ./scripts/tests/manual | ./scripts/tests/deployfiles | ./scripts/tests/repository | ./httpapi/internal/apidocs*) sequential+=("$dir") ;;
  ./cmd/fencepost | ./cluster | ./cluster/storage | ./scripts/tests/sim | ./scripts/cmd/killleaders | ./scripts/testkit/nodes) costly+=("$dir") ;;
  ./cmd/fencepost/internal/server | ./cmd/fencepost/internal/bench | ./httpapi | ./httpapi/internal/terraform) costly+=("$dir") ;;
  ./scripts/tests/endtoend) costly=("$dir" "${costly[@]}") ;; # it takes longest, so it starts first
  ./client | ./client/partition | ./client/presence | ./client/fenceposttest | ./cmd/fencepost/internal/push) costly+=("$dir") ;;
  ./cmd/*/debuglog | ./cmd/*/display | ./cmd/*/exit | ./cmd/*/options | ./cmd/*/status) sequential+=("$dir") ;;
  *) cheap+=("$dir") ;;
  esac
done
all=("${costly[@]}" "${sequential[@]}" "${cheap[@]}")
# Of the tests with real processes, 'short' runs these, and 'rest' the others.
processes=./scripts/tests/endtoend
failovers='^Test(P1_P9_KillTheLeaderUnderLoad|P4_P5_P6_FenceOnRealProcesses|P7_CutOffCommandEndsBeforeTheNextBegins|P9_KillAllAtOnce|P10_ARollingRestart)$'
core=() rest=()
for dir in "${all[@]}"; do
  case $dir in
  ./scripts/cmd/* | ./scripts/testkit/* | ./scripts/tests/sim) rest+=("$dir") ;;
  ./scripts/tests/manual | ./scripts/tests/deployfiles | ./cmd/fencepost/internal/push) rest+=("$dir") ;;
  ./scripts/tests/repository | ./httpapi/internal/apidocs* | ./httpapi/internal/terraform | ./client/fenceposttest) rest+=("$dir") ;;
  ./cmd/*/bench | ./cmd/*/demo | ./cmd/*/debuglog | ./cmd/*/setup | ./cmd/*/raftmetrics) rest+=("$dir") ;;
  "$processes") ;;
  *) core+=("$dir") ;;
  esac
done

# sample DIR... leaves out those tests of the packages that SAMPLE_SEED does not choose.
sample() {
  [[ -n ${SAMPLE_SEED:-} ]] || return 0
  echo "running a sample: SAMPLE_SEED=$SAMPLE_SEED"
  local skipped
  skipped=$("$go" run ./scripts/cmd/testsample -parts 16 "$SAMPLE_SEED" "$@")
  flags+=(-skip "$skipped")
}

case ${1:-} in
short)
  "$go" test -short -p "$(($(getconf _NPROCESSORS_ONLN) + 1))" "${flags[@]}" "${core[@]}"
  "$go" test -short -run "$failovers" "${flags[@]}" "$processes"
  ;;
rest)
  "$go" test -short -skip "$failovers" "${flags[@]}" "$processes" "${rest[@]}"
  ;;
long)
  found=$("$go" run ./scripts/cmd/longtests "${all[@]}")
  dirs=() patterns=
  while read -r dir pattern; do
    dirs+=("$dir")
    patterns+="|$pattern"
  done <<<"$found"
  "$go" test -count 1 -run "${patterns#|}" "${flags[@]}" "${dirs[@]}"
  ;;
race)
  sample "${costly[@]}"
  dirs=("${costly[@]}" "${cheap[@]}")
  if [[ -n ${SAMPLE_SEED:-} ]]; then
    # Dividing by 16 keeps this choice apart from that of the tests.
    mapfile -t dirs < <(printf '%s\n' "${dirs[@]}" | awk -v half=$((SAMPLE_SEED / 16 % 2)) 'NR % 2 == half')
  fi
  CGO_ENABLED=1 "$go" test -count 1 -race -short "${flags[@]}" "${dirs[@]}"
  ;;
*)
  echo "usage: scripts/test.sh short|rest|long|race [FLAG...]" >&2
  exit 2
  ;;
esac
