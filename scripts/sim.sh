#!/usr/bin/env bash
# Lives through simulated failovers until FAILOVERS (2000) have been seen, with all
# checks, in as many processes as there are processors. The last line is
# "N passed, N failed", of simulated clusters; exit 1 if any failed.
#
# Environment: NODES (3 or 5); FAILOVERS; SEED (of the time), the first one; SIM_DIR (a new directory),
# where the evidence of a failure is left; ROUND_TRIP (8ms to 30ms) makes the nodes of all clusters distant.
# LONG=N runs N long worlds instead, of consecutive seeds. JOBS limits the processes.
# COVERAGE=1 prints the coverage of cluster/... and fsm, of all runs that have used this SIM_DIR.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

failovers=${FAILOVERS:-2000}
export SIM_NODES=${NODES:-3}
if [[ $SIM_NODES != [35] ]]; then
  echo "sim: NODES must be 3 or 5, not '$SIM_NODES'" >&2
  exit 2
fi
export SIM_ROUND_TRIP=${ROUND_TRIP:-}
seed=${SEED:-$(($(date +%s) % 1000000 * 1000))}
jobs=${JOBS:-$(nproc)}
long=${LONG:-}
if [[ ! $jobs =~ ^[1-9][0-9]*$ || ! ${long:-1} =~ ^[1-9][0-9]*$ ]]; then
  echo "sim: JOBS and LONG must be numbers above 0" >&2
  exit 2
fi
if [[ -n $long ]] && ((long < jobs)); then jobs=$long; fi
work=$(mktemp -d)
export SIM_DIR=${SIM_DIR:-$work}
mkdir -p "$SIM_DIR"
pids=()
trap 'for p in "${pids[@]}"; do kill "$p" 2>/dev/null || true; done' EXIT

build=(go test -c -o "$work/sim.test")
if [[ ${COVERAGE:-} == 1 ]]; then build+=(-covermode set -coverpkg './cluster/...,./fsm/...'); fi
"${build[@]}" ./scripts/tests/sim
began=$SECONDS
for ((i = 0; i < jobs; i++)); do
  test=TestWorlds first=$((seed + i * 100000))
  if [[ -n $long ]]; then
    test=TestLongWorlds first=$((seed + long * i / jobs))
    export SIM_LONG=$((seed + long * (i + 1) / jobs - first))
  fi
  flags=(-test.run "$test" -test.v -test.timeout 6h)
  if [[ ${COVERAGE:-} == 1 ]]; then flags+=(-test.coverprofile "$SIM_DIR/$SIM_NODES-$seed-$i.cover"); fi
  GOGC=${GOGC:-400} SIM_FAILOVERS=$(((failovers + jobs - 1) / jobs)) SIM_SEED=$first \
    "$work/sim.test" "${flags[@]}" >"$work/out.$i" 2>&1 &
  pids+=($!)
done
failed=0
for p in "${pids[@]}"; do wait "$p" || failed=1; done
pids=()
if [[ ${COVERAGE:-} == 1 ]] && ((!failed)); then scripts/sim-coverage.sh "$SIM_DIR"/*.cover; fi
# total adds up what the processes have printed under a name.
total() { awk -F'\t' -v name="$1" '$1 == name {n += $2} END {print n + 0}' "$work"/out.*; }
grep -hoE '^(landed|total) [^'$'\t'']+' "$work"/out.* | sort -u | while IFS= read -r name; do
  printf '%-50s %d\n' "$name" "$(total "$name")"
done
echo "$SIM_NODES nodes; seeds from $seed; $((SECONDS - began)) s on $jobs processors"
violations=$(total "total worlds with violations")
if ((failed)) && ((${violations:-0} == 0)); then violations=1; fi
passed=$(($(total 'total worlds') - violations))
if ((failed)); then
  # What went wrong comes last, where a log that was cut short still has it.
  for out in "$work"/out.*; do
    if ! grep -q '^total failovers' "$out"; then tail -50 "$out"; fi
  done
  grep -hE '^ +sim_test.go:' "$work"/out.* | grep -v ' failovers in ' | head -20 || true
  echo "the evidence is in $SIM_DIR, the output in $work"
else
  rm -rf "$work"
fi
echo "$passed passed, $violations failed"
exit "$failed"
