#!/usr/bin/env bash
# Tests the Python client and its ORM adapters on this machine's Python, with the pinned packages.
#
#   python.sh [PYTEST-ARGUMENT...]
#
# The tests run twice: without and with -X thread_inherit_context, the default of free-threaded builds.
# SAMPLE_SEED, a number, chooses one of the two runs.
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root/client/python"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
FENCEPOST_BIN=$("$root/scripts/test-program.sh")
export FENCEPOST_BIN

# The tests start many interpreters. This compiles each module once, and only if it is used.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX=$work/bytecode

# The virtual environment is kept until Python or a pin changes.
venv=$root/bin/test/python
wanted=$(python3 -VV && cat tests/requirements.txt)
if [[ ! -f $venv/installed || $(<"$venv/installed") != "$wanted" ]]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/python" -m pip install -q --disable-pip-version-check --no-compile --no-deps -r tests/requirements.txt
  echo "$wanted" >"$venv/installed"
fi

inherits=(0 1)
if [[ -n ${SAMPLE_SEED:-} ]]; then
  # test_comparison.py chooses by SAMPLE_SEED % 6, so dividing by 6 keeps the two choices independent.
  inherits=($((SAMPLE_SEED / 6 % 2)))
fi
for inherit in "${inherits[@]}"; do
  echo "PYTHON_THREAD_INHERIT_CONTEXT=$inherit"
  PYTHON_THREAD_INHERIT_CONTEXT=$inherit "$venv/bin/python" -m pytest "$@"
done
