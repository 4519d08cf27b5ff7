#!/usr/bin/env bash
# Tests the Python client and its ORM adapters on this machine's Python, with the pinned packages.
# Then it tests the client alone on other Pythons: by default, the oldest and the newest that it supports.
# It needs micromamba, which installs those from conda-forge into a temporary directory.
#
#   python.sh [VERSION...]
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root/client/python"
versions=("$@")
(($# > 0)) || versions=(3.9 3.14)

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

status=0
"$venv/bin/python" -m pytest || status=1
for version in "${versions[@]}"; do
  # The pinned pytest doesn't run on the oldest Python, so micromamba chooses the versions.
  micromamba create -q -y --no-pyc -p "$work/$version" -c conda-forge "python=$version" freezegun pytest >/dev/null
  "$work/$version/bin/python" -m pytest --ignore tests/orms || status=1
done
exit "$status"
