#!/usr/bin/env bash
# Runs the Go tests, for 'make test', 'make test-long' and 'make race'.
#
#   test.sh short [FLAG...]   all packages with -short; the race detector where it is cheap
#   test.sh long [FLAG...]    what -short skips or shrinks; the race detector where it is costly
#   test.sh race [FLAG...]    everything at full size; the race detector wherever there is concurrency
#
# The flags go to 'go test'. Servers that a test starts have the race detector if the test has it.
# With SAMPLE_SEED, a number, 'long' runs about a quarter of its tests, or an eighth with SAMPLE_PARTS=8.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
go=${GO:-go}
mode=${1:-}
# Most parallel tests wait for other processes, so more of them run than there are cores.
flags=(-count 1 -vet=off -ldflags=-w -timeout 30m -parallel 8 "${@:2}")

# A package that is not named here gets the race detector in every mode.
sequential=() cheap=() costly=()
module=$("$go" list -m)
packages=$("$go" list ./...)
for package in $packages; do
  dir=.${package#"$module"}
  case $dir in
  ./fsm* | ./scripts/testkit/check* | ./docs | ./scripts/cmd/longtests) sequential+=("$dir") ;;
  ./scripts/tests/manual | ./scripts/tests/deployfiles | ./scripts/tests/repository | ./httpapi/internal/apidocs*) sequential+=("$dir") ;;
  ./cmd/fencepost | ./cluster | ./cluster/storage | ./scripts/tests/sim | ./scripts/cmd/killleaders | ./scripts/testkit/nodes) costly+=("$dir") ;;
  ./cmd/fencepost/internal/server | ./cmd/fencepost/internal/bench | ./httpapi | ./httpapi/internal/terraform) costly+=("$dir") ;;
  ./scripts/tests/endtoend) costly=("$dir" "${costly[@]}") ;; # it takes longest, so it starts first
  ./client | ./client/partition | ./client/fenceposttest) costly+=("$dir") ;;
  ./cmd/*/debuglog | ./cmd/*/display | ./cmd/*/exit | ./cmd/*/options | ./cmd/*/status) sequential+=("$dir") ;;
  *) cheap+=("$dir") ;;
  esac
done

if [[ $mode == long && -n ${SAMPLE_SEED:-} ]]; then
  parts=${SAMPLE_PARTS:-4}
  echo "running a sample of the long tests: SAMPLE_SEED=$SAMPLE_SEED SAMPLE_PARTS=$parts"
  skipped=$("$go" run ./scripts/cmd/testsample -parts "$parts" "$SAMPLE_SEED" "${costly[@]}" "${sequential[@]}" "${cheap[@]}")
  flags+=(-skip "$skipped")
fi

failed=0
run() { "$go" test "${flags[@]}" "$@" || failed=1; }

# run_long RACE DIR... runs the tests of these packages that depend on -short.
run_long() {
  local found dir pattern dirs=() patterns=
  found=$("$go" run ./scripts/cmd/longtests "${@:2}")
  [[ -n $found ]] || return 0
  while read -r dir pattern; do
    dirs+=("$dir") patterns+="|$pattern"
  done <<<"$found"
  run "$1" -p 3 -run "${patterns#|}" "${dirs[@]}"
}

# These never get -short. 'make databases' adds the databases that need a server.
run_modules() {
  FENCEPOST_TEST_TOOLS='' "$go" test -C scripts/tests/databases "${flags[@]}" || failed=1
  "$go" test -C deploy/schemas "${flags[@]}" || failed=1
  "$go" test -C scripts/peers "${flags[@]}" ./... || failed=1
}

without_detector() {
  case $mode in
  short) run -short -p 3 "${costly[@]}" "${sequential[@]}" ;;
  # The end-to-end tests come last here, because the other half begins with them. Both at once starve their nodes.
  long) run_long -race=false "${costly[@]:1}" "${sequential[@]}" "${costly[0]}" ;;
  race) run "${sequential[@]}" ;;
  esac
  return "$failed"
}

with_detector() {
  case $mode in
  short) run -race -short "${cheap[@]}" ;;
  long)
    run -race -short "${costly[@]}"
    run_long -race "${cheap[@]}"
    ;;
  race) run -race "${costly[@]}" "${cheap[@]}" ;;
  esac
  [[ $mode == long ]] || run_modules # they get no detector, and run here because this half has less to do
  return "$failed"
}

if [[ ! $mode =~ ^(short|long|race)$ ]]; then
  echo "usage: scripts/test.sh short|long|race [FLAG...]" >&2
  exit 2
fi
# The pipe carries nothing. It runs both halves at once, in the foreground, where Ctrl-C reaches them.
exec 3>&1
{ without_detector >&3; } | with_detector
