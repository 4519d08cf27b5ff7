package manual

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// companyLaptop sets variables that mislead curl, ps and cd. Nothing listens on the proxy's port.
const companyLaptop = `
export {http,https,all}_proxy=http://127.0.0.1:3128 {HTTP,HTTPS,ALL}_PROXY=http://127.0.0.1:3128
unset no_proxy NO_PROXY
export COLUMNS=80 LC_ALL=C CDPATH=.
`

// wantSuccess runs a script in a copy of the sources. Every command must succeed.
func wantSuccess(t *testing.T, script string) {
	t.Helper()
	out := checkout.RunIsolated(t, checkout.Built(t), shellSetup+"set -ex\n"+script+"\necho @passed\n")
	if !strings.HasSuffix(out, "\n@passed\n") {
		t.Error(out)
	}
}

func TestClusterScriptFindsItsNodesAndNoOthers(t *testing.T) {
	t.Parallel()
	wantSuccess(t, companyLaptop+`
top=$(dirname "$PWD")
mv "$PWD" "$top/My Projécts"
ln -s "My Projécts" "$top/link"
ln -s "$top/link/scripts/cluster.sh" "$top/cluster"
answers() { curl -s --noproxy '*' http://127.0.0.1:7001/livez >/dev/null && echo yes || echo no; }

cd "$top/My Projécts"
make cluster NODES=1
[ "$(scripts/cluster.sh leader)" = n1 ]
cd "$top/link"
scripts/cluster.sh stop
[ "$(answers)" = no ]

# The old pid now belongs to another program, or to a node of another cluster on the same ports.
FENCEPOST_DIR=other "$top/cluster" start 1
sleep 600 >>.cluster/n1.log &
for pid in $! "$(cat other/n1.pid)"; do
  echo "$pid" >.cluster/n1.pid
  if scripts/cluster.sh kill n1; then exit; fi
  scripts/cluster.sh stop
  kill -0 "$pid"
done
[ "$(answers)" = yes ]

mv other moved
FENCEPOST_DIR=moved scripts/cluster.sh stop
[ "$(answers)" = no ]`)
}

func TestChaosSaysThatItNeedsLinux(t *testing.T) {
	t.Parallel()
	wantSuccess(t, `
uname() { echo Darwin; }
export -f uname
scripts/chaos.sh -list 2>&1 | grep 'needs Linux'`)
}

func TestNoTargetIgnoresNodesSilently(t *testing.T) {
	t.Parallel()
	wantSuccess(t, `
for target in run cluster kill-leaders sim chaos bench soak overload; do
  make -n $target NODES=5 2>&1 | grep -E '(nodes |start |NODES=)5'
done`)
}
