#!/usr/bin/env bash
# Lints, builds and tests the Java modules. It needs JDK 25 and Maven 3.10.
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

"${maven[@]}" -Plint,benchmark verify
