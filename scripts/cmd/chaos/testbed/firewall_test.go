//go:build linux

package testbed

import (
	"testing"

	"fencepost/scripts/testkit/nodes"
)

func TestFirewallRulesAndCounts(t *testing.T) {
	a := &Node{Node: &nodes.Node{Raft: "127.0.0.11:7101"}, addr: "127.0.0.11"}
	b := &Node{Node: &nodes.Node{Raft: "127.0.0.12:7101"}, addr: "127.0.0.12"}
	c := &Cut{"chaos1", []Link{{a, b}}}
	want := `table inet chaos1 {
  counter c0 { }
  chain in {
    type filter hook input priority 0; policy accept;
    ip saddr 127.0.0.11 ip daddr 127.0.0.12 tcp sport { 7101 } numgen random mod 100 < 20 counter name c0 drop
    ip saddr 127.0.0.11 ip daddr 127.0.0.12 tcp dport { 7101 } numgen random mod 100 < 20 counter name c0 drop
  }
}
`
	if got := c.rules(Drop{Percent: 20}); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	listed := "table inet chaos1 {\n\tcounter c0 {\n\t\tpackets 7 bytes 420\n\t}\n\tcounter c12 {\n\t\tpackets 0 bytes 0\n\t}\n\tchain in {\n\t}\n}\n"
	if got := counts(listed); len(got) != 2 || got[0] != 7 || got[12] != 0 {
		t.Errorf("got %v", got)
	}
}
