#!/usr/bin/env bash
# Records cmd/fencepost/cpu.pgo, the CPU profile for Go's profile-guided optimization: three nodes
# under "fencepost bench". Run it with "make pgo": that build keeps your paths out of the profile.
#
# Environment: BASE_PPROF (6061), the first of three free ports.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

work=$(mktemp -d)
pids=()
cluster() { FENCEPOST_DIR=$work/cluster FENCEPOST_BIN=$PWD/bin/fencepost scripts/cluster.sh "$@"; }
trap 'kill "${pids[@]}" 2>/dev/null || true; cluster stop || true; rm -rf "$work"' EXIT

endpoints=$(BASE_HTTP=auto cluster start 3)
for i in 1 2 3; do
  address=127.0.0.1:$((${BASE_PPROF:-6061} + i - 1))
  FENCEPOST_PPROF_ADDR=$address cluster restart "n$i"
  curl -q --noproxy '*' -fsS --max-time 120 -o "$work/n$i.pprof" "http://$address/debug/pprof/profile?seconds=100" &
  pids+=($!)
done
bench() { bin/fencepost bench --endpoints "$endpoints" --works acquire-release,renew,write,read --duration 8s "$@"; }
bench --clients 256
bench --clients 256 --shared-clients 4
bench --clients 1
for pid in "${pids[@]}"; do wait "$pid"; done
pids=()
# Naming the program replaces its absolute path in the profile.
go tool pprof -proto -symbolize=none bin/fencepost "$work"/n?.pprof >"$work/cpu.pgo"
mv "$work/cpu.pgo" cmd/fencepost/cpu.pgo
