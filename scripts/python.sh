#!/usr/bin/env bash
# Tests the Python client and its ORM adapters on this machine's Python, with the pinned packages.
# Then it tests the client alone on other Pythons: by default, the oldest and the newest that it supports.
# On the newest, it also runs Django's tests, with a Django that is too new for Debian's Python.
# It needs micromamba, which installs those from conda-forge into a temporary directory.
#
#   python.sh [VERSION...]
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root/client/python"
newest_python=3.15
newest_django=6.1.4
versions=("$@")
(($# > 0)) || versions=(3.9 "$newest_python")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
FENCEPOST_BIN=$("$root/scripts/test-program.sh")
export FENCEPOST_BIN

# The tests start many interpreters. This compiles each module once, and only if it is used.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX=$work/bytecode

# make_venv PYTHON DIRECTORY REQUIREMENTS
make_venv() {
  "$1" -m venv --clear "$2"
  "$2/bin/python" -m pip install -q --disable-pip-version-check --no-compile --no-deps -r "$3"
}

# The virtual environment is kept until Python or a pin changes.
venv=$root/bin/test/python
wanted=$(python3 -VV && cat tests/requirements.txt)
if [[ ! -f $venv/installed || $(<"$venv/installed") != "$wanted" ]]; then
  make_venv python3 "$venv" tests/requirements.txt
  echo "$wanted" >"$venv/installed"
fi

# The tests that name Django, and the files in which most tests use it. test_slow_work is left out to save time.
django_tests='(django or test_differences.py or test_leftovers.py or test_projects.py) and not test_slow_work'

status=0
"$venv/bin/python" -m pytest || status=1
for version in "${versions[@]}"; do
  # The pinned pytest doesn't run on the oldest Python, so micromamba chooses the versions.
  micromamba create -q -y --no-pyc -p "$work/$version" -c conda-forge "python=$version" freezegun pytest >/dev/null
  "$work/$version/bin/python" -m pytest --ignore tests/orms || status=1
  if [[ $version == "$newest_python" ]]; then
    sed "s/^Django==.*/Django==$newest_django/" tests/requirements.txt >"$work/requirements.txt"
    make_venv "$work/$version/bin/python" "$work/django" "$work/requirements.txt"
    "$work/django/bin/python" -m pytest tests/orms -k "$django_tests" || status=1
  fi
done
exit "$status"
