#!/usr/bin/env bash
# Installs one server or one language's program for the benchmark, and prints the command that runs it,
# one argument to a line. What it downloads goes into bin/peers, where the next run finds it.
#
#   install.sh ZooKeeper|etcd|Python|TypeScript|Java
#
# Environment: ETCD (another server program), ZOOKEEPER_CLASSPATH (Debian's jar), GO (go).
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
root=$PWD
downloads=$root/bin/peers
mkdir -p "$downloads"

# Only the command goes to the standard output.
exec 3>&1 >&2
command_is() { printf '%s\n' "$@" >&3; }

fail() {
  echo "install.sh: $1" >&2
  exit 2
}

need() {
  for program; do
    command -v "$program" >/dev/null || fail "$program is not installed: install it, or leave out what needs it with -rows or -without"
  done
}

install_zookeeper() {
  local debian=/usr/share/java/zookeeper.jar
  [[ -n ${ZOOKEEPER_CLASSPATH:-} || -e $debian ]] || fail "ZooKeeper is not installed: run 'apt-get install libzookeeper-java', or set ZOOKEEPER_CLASSPATH"
  need java
  command_is java -Xmx1g -cp "${ZOOKEEPER_CLASSPATH:-$debian}" org.apache.zookeeper.server.quorum.QuorumPeerMain
}

# The server is built from etcd's own Go module, in the version of go.mod.
# Debian 12 and conda-forge have only 3.4, and an old peer would flatter fencepost.
install_etcd() {
  [[ -n ${ETCD:-} ]] || "${GO:-go}" build -C scripts/peers -o "$downloads/etcd" go.etcd.io/etcd/server/v3
  command_is "${ETCD:-$downloads/etcd}"
}

install_python() {
  need python3
  [[ -x $downloads/python/bin/pip ]] || python3 -m venv "$downloads/python"
  "$downloads/python/bin/pip" install --quiet --disable-pip-version-check -r client/python/benchmarks/requirements.txt
  command_is "$downloads/python/bin/python" "$root/client/python/benchmarks/lock_turns.py"
}

# npm_install FOLDER does nothing if the packages are newer than the lock file.
npm_install() {
  [[ $1/node_modules/.package-lock.json -nt $1/package-lock.json ]] || (cd "$1" && npm ci --prefer-offline --ignore-scripts --no-audit --no-fund)
}

install_typescript() {
  need node npm
  npm_install client/typescript
  npm_install scripts/peers/typescript
  (cd client/typescript && npx tsc)
  # A program idles while the later ones warm up. V8 would shrink its heap meanwhile, which slows it in all its turns.
  command_is node --no-memory-reducer "$root/scripts/peers/typescript/lock-rate.mjs"
}

install_java() {
  local target=$root/client/java/benchmark/target
  need java mvn
  mvn -B -q -f client/java -Pbenchmark -pl benchmark -am -Dmaven.test.skip -DincludeScope=runtime -Dmdep.outputFile=target/classpath \
    package dependency:build-classpath
  command_is java -cp "$target/classes:$(<"$target/classpath")" fencepost.benchmark.LockRate
}

case ${1:-} in
ZooKeeper | etcd | Python | TypeScript | Java) "install_${1,,}" ;;
*) fail "usage: install.sh ZooKeeper|etcd|Python|TypeScript|Java" ;;
esac
