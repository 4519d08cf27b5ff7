//go:build linux

package testbed

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// A Firewall drops packets between nodes, in the namespace of this process. Each
// cut is a table of its own, so that cuts can overlap and be healed in any order.
type Firewall struct {
	mu   sync.Mutex // guards last
	last int
}

// A Link is one direction: packets from one node to another.
type Link struct{ From, To *Node }

// A Cut is some links that drop packets.
type Cut struct {
	table string
	links []Link
}

// A Drop says which packets a cut loses. Clients always reach every node.
type Drop struct {
	Percent  int  // 100 is all
	AllPorts bool // false: only Raft's, and the nodes still reach each other's API
}

func (d Drop) Ports() string {
	if d.AllPorts {
		return "all ports"
	}
	return "the Raft port"
}

// Cut drops packets on the links.
func (f *Firewall) Cut(ctx context.Context, how Drop, links ...Link) (*Cut, error) {
	f.mu.Lock()
	f.last++
	c := &Cut{fmt.Sprintf("chaos%d", f.last), links}
	f.mu.Unlock()
	if out, err := nft(ctx, c.rules(how)); err != nil {
		return nil, fmt.Errorf("nft: %w: %s", err, out)
	}
	return c, nil
}

// rules is the table in nft's language. A connection of Raft has the port on the
// side that listens; packets of both kinds of connections go over a link.
func (c *Cut) rules(how Drop) string {
	var counters, rules strings.Builder
	for i, l := range c.links {
		fmt.Fprintf(&counters, "  counter c%d { }\n", i)
		ports := raftPorts(l)
		if how.AllPorts {
			ports = "1-65535"
		}
		for _, side := range []string{"sport", "dport"} {
			fmt.Fprintf(&rules, "    ip saddr %s ip daddr %s tcp %s { %s } ", l.From.addr, l.To.addr, side, ports)
			if how.Percent < 100 {
				fmt.Fprintf(&rules, "numgen random mod 100 < %d ", how.Percent)
			}
			fmt.Fprintf(&rules, "counter name c%d drop\n", i)
		}
	}
	return fmt.Sprintf("table inet %s {\n%s  chain in {\n    type filter hook input priority 0; policy accept;\n%s  }\n}\n", c.table, counters.String(), rules.String())
}

func raftPorts(l Link) string {
	port := func(n *Node) string { return n.advertisedRaft()[strings.LastIndexByte(n.advertisedRaft(), ':')+1:] }
	if port(l.From) == port(l.To) {
		return port(l.From)
	}
	return port(l.From) + ", " + port(l.To)
}

var packets = regexp.MustCompile(`counter c(\d+) \{\s*packets (\d+)`)

// Heal removes the table, and says how many packets each link has dropped. None at
// all is ErrMissed.
func (c *Cut) Heal(ctx context.Context) (evidence string, err error) {
	listed, errList := nft(ctx, "list table inet "+c.table+"\n")
	if out, err := nft(ctx, "delete table inet "+c.table+"\n"); err != nil {
		return "", fmt.Errorf("heal: nft: %w: %s", err, out)
	}
	if errList != nil {
		return "", fmt.Errorf("count: nft: %w: %s", errList, listed)
	}
	dropped, total := counts(listed), 0
	var parts []string
	for i, l := range c.links {
		total += dropped[i]
		parts = append(parts, fmt.Sprintf("%s>%s %d", l.From.Name, l.To.Name, dropped[i]))
	}
	evidence = "packets dropped: " + strings.Join(parts, ", ")
	if total == 0 {
		return evidence, fmt.Errorf("%w: no packet was dropped", ErrMissed)
	}
	return evidence, nil
}

// counts reads nft's list of a table.
func counts(listed string) map[int]int {
	m := make(map[int]int)
	for _, found := range packets.FindAllStringSubmatch(listed, -1) {
		i, errI := strconv.Atoi(found[1])
		n, errN := strconv.Atoi(found[2])
		if errors.Join(errI, errN) == nil {
			m[i] = n
		}
	}
	return m
}

func nft(ctx context.Context, script string) (string, error) {
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// Both are the links between nodes in both directions.
func Both(a *Node, others ...*Node) (links []Link) {
	for _, b := range others {
		links = append(links, Link{a, b}, Link{b, a})
	}
	return links
}

// OneWay are the links from each node of one group to each of another.
func OneWay(from, to []*Node) (links []Link) {
	for _, a := range from {
		for _, b := range to {
			links = append(links, Link{a, b})
		}
	}
	return links
}

// Apart are the links between two groups, in both directions.
func Apart(a, b []*Node) []Link { return append(OneWay(a, b), OneWay(b, a)...) }

// Mesh are all links between the nodes.
func Mesh(nodes []*Node) (links []Link) {
	for i, n := range nodes {
		links = append(links, Both(n, nodes[i+1:]...)...)
	}
	return links
}
