package manual

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// A cluster from init moves by the manual's command, while one of its five nodes stays down. Unlike
// closed ports, the old addresses refuse nothing: packets to them vanish. Then two nodes swap.
func TestP7_MovingToOtherIPAddresses(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts several servers")
	}
	t.Parallel()
	out := checkout.RunIsolated(t, checkout.Built(t), setPath+`
ip link add void type veth peer name end; ip link set void arp off up; ip link set end up; ip addr add 10.0.9.9/16 dev void
addresses() { for a in "${@:2}"; do ip addr $1 $a/32 dev lo; done; }
start() { for n; do fencepost server --config nodes/n$n/fencepost.yaml --disk-bound 2m >> n$n.log 2>&1 < /dev/null & done; }
stop() { kill $(jobs -p); wait; }
await() {
  until fencepost cluster status > status; (for want; do grep -E "$want" status || exit; done); do
    [ $SECONDS -lt 400 ] || { tail -n 20 status n?.log; exit; }; sleep 0.2
  done
}
move=$(sed -n 's/^\$ \(fencepost init move .*\)/\1/p' docs/operations/members.md)
fencepost init 10.0.0.{1..5} && cd fencepost-cluster || exit
export FENCEPOST_CONFIG=$PWD/admin/fencepost.yaml FENCEPOST_TIMEOUT=1m
addresses add 10.0.0.{1..5}; start {1..5}; await 'OK: 5 of 5'
token=$(fencepost acquire job --ttl 1h -o token)

stop; addresses del 10.0.0.{1,2,3,5}; addresses add 10.0.1.{1..3}
eval "$move"; start {1..4}
await '4 of 5 voters are up, not n5' 'n1 .* 10.0.1.1:7101' 'n2 .* 10.0.1.2:7101' 'n3 .* 10.0.1.3:7101'
fencepost renew job --token $token && echo @kept

stop; fencepost init move n1=10.0.1.2 n2=10.0.1.1; start {1..3}
await '3 of 5 voters are up' 'n1 .* 10.0.1.2:7101' 'n2 .* 10.0.1.1:7101'
fencepost renew job --token $token && echo @kept
`)
	if strings.Count(out, "@kept\n") != 2 {
		t.Errorf("the lease was not kept through both moves:\n%s", out)
	}
}
