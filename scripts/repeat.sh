#!/usr/bin/env bash
# Looks for tests of 'make test' that fail by chance, for 'make test-repeat'.
#
# It runs them uncached and shuffled, with GOMAXPROCS of 1, 4 and 16 at once, so each run loads the others.
# Then it repeats the cheap ones in the same way, since a rare order of goroutines shows only in hundreds of runs.
#
# Environment: ROUNDS (1), the runs of all tests with each setting; CHEAP_ROUNDS (100), those of the cheap tests;
# CHEAP_SECONDS (0.03), the most that a cheap test takes.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
work=$(mktemp -d)
export GOGC=${GOGC:-400}

# with_each_setting NAME COMMAND... runs the command three times at once, and keeps each output.
with_each_setting() {
  local procs
  for procs in 1 4 16; do
    GOMAXPROCS=$procs "${@:2}" >"$work/$1.$procs" 2>&1 &
  done
  wait
}

# cheap_tests prints each package, and a pattern for its tests that were cheap in one of the runs.
# A parent's time leaves out its parallel subtests, so theirs is added.
cheap_tests() {
  awk -v limit="${CHEAP_SECONDS:-0.03}" '
    /^--- PASS/ { took[$3] = substr($4, 2) + 0 }
    /^ +--- PASS/ { sub(/\/.*/, "", $3); took[$3] += substr($4, 2) }
    /^(ok|FAIL) *\t/ {
      for (test in took) if (took[test] <= limit && !seen[$2, test]++) tests[$2] = tests[$2] "|" test
      delete took
    }
    END { for (package in tests) print package, "^(" substr(tests[package], 2) ")$" }' "$work"/all.*
}

repeat_cheap_tests() {
  local package pattern
  while read -r package pattern; do
    "${GO:-go}" test -short -timeout 60m -shuffle=on -count "${CHEAP_ROUNDS:-100}" -run "$pattern" "$package" </dev/null || true
  done <"$work/cheap-tests"
}

# failures prints each test that has failed. A package that fails outside of a test is listed as ".".
failures() {
  awk '
    /^-test.shuffle / { seed = $2 }
    /^--- FAIL/ { failed[$3]++; any = 1 }
    /^FAIL\t/ {
      if (!any) failed["."] = 1
      for (test in failed) {
        count[$2, test] += failed[test]
        procs = FILENAME
        sub(/.*\./, "", procs)
        how[$2, test] = sprintf("GOMAXPROCS=%s go test -short -count 500 -run %s %s  # order: -shuffle %s; output: %s",
          procs, test == "." ? test : "^" test "$", $2, seed, FILENAME)
      }
      delete failed
      any = 0
    }
    END { for (key in count) { split(key, name, SUBSEP); printf "%d failed: %s\n    %s\n", count[key], name[2], how[key] } }' "$@"
}

echo "running all tests; the output goes to $work"
with_each_setting all scripts/test.sh short -count "${ROUNDS:-1}" -shuffle=on -v
for output in "$work"/all.*; do
  if ! grep -qE $'^(ok|FAIL) *\t' "$output"; then
    echo "repeat: no test has run; see $output" >&2
    exit 1
  fi
done
cheap_tests >"$work/cheap-tests"
echo "repeating the cheap tests"
with_each_setting cheap repeat_cheap_tests

found=$(failures "$work"/all.* "$work"/cheap.*)
if [[ -n $found ]]; then
  echo "$found"
  echo "Run several copies of such a command at once: most of these failures need a busy machine."
  exit 1
fi
rm -rf "$work"
echo "no test has failed"
