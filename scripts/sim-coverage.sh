#!/usr/bin/env bash
# Merges Go coverage profiles of the present sources. Prints each file's share of statements
# that ran, and under it the first line of each block that never did.
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
module=$(awk '$1 == "module" {print $2}' "$root/go.mod")

# A profile has lines of FILE:LINE.COLUMN,LINE.COLUMN STATEMENTS COUNT.
awk -v module="$module/" '
  $1 != "mode:" && $1 !~ /\.pb\.go:/ { runs[substr($1, length(module) + 1) ":" $2] += $3 }
  END { for (block in runs) print block ":" runs[block] }
' "$@" | LC_ALL=C sort -t: -k1,1 -k2,2n | awk -F: -v root="$root" '
  function report() {
    if (all) printf "%3d%% %s\n%s", 100 * ran / all, file, (ran ? missed : "")
    total += all
    totalRan += ran
    all = ran = 0
    missed = ""
  }
  $1 != file {
    report()
    file = $1
    path = root "/" file
    for (n = 1; (getline source[n] < path) > 0; n++) sub(/^\t+/, "", source[n])
    close(path)
  }
  { all += $3 }
  $4 > 0 { ran += $3 }
  $4 == 0 { missed = missed "     never ran: " file ":" int($2) ": " source[int($2)] "\n" }
  END {
    report()
    printf "coverage: %d of %d statements\n", totalRan, total
  }
'
