#!/usr/bin/env bash
# Lints, builds and tests the Java modules, and runs the client's tests again on Java 25, which has virtual threads.
# It needs Maven and JDK 17. Java 25 comes from /usr/lib/jvm, or else micromamba installs it into a temporary directory.
# The adapters' tests also need PostgreSQL, MySQL and MariaDB.
#
# Environment: FENCEPOST_BIN (built from the checkout), SAMPLE_SEED.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."
FENCEPOST_BIN=$(scripts/test-program.sh)
export FENCEPOST_BIN
maven=(mvn --batch-mode --no-transfer-progress -f client/java)
# A sample runs the starter's costly tests on one version of Boot. scripts/tests/java runs its application on the other.
if [[ -n ${SAMPLE_SEED:-} ]]; then
  maven+=("-Dboot$((3 + SAMPLE_SEED % 2)).skippedTags=costly")
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
release=$(grep -ls '^JAVA_VERSION="25[."]' /usr/lib/jvm/*/release | head -n 1) || true
if [[ -n $release ]]; then
  java25=$(dirname "$release")/bin/java
else
  micromamba create -q -y -p "$work/java" -c conda-forge openjdk=25 >/dev/null
  java25=$work/java/lib/jvm/bin/java
fi

"${maven[@]}" -Plint,benchmark verify
"$java25" -version
# Of the tests with databases, which are in the package "features", only LeaderTest needs virtual threads.
"${maven[@]}" -pl client,junit,jdbc -Dtest='fencepost/**/*Test,features/LeaderTest' -Djvm="$java25" test
