//go:build linux

package faults

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
)

// Table is every nemesis, in the order of the plan. ci is sized so that all of them
// together take about twenty minutes.
func Table() []*Nemesis {
	all := []*Nemesis{
		{
			Name: "kill-leader", Number: "N1", What: "kill -9 of the leader", Unit: "kill", CI: 10, Release: 1000, Batch: 40, Settle: true,
			Make: func(r *rand.Rand) Attack { return &killLeader{r} },
		},
		{
			Name: "kill-nodes", Number: "N2", What: "kill -9 of one node, and of all", Unit: "kill", CI: 5, Release: 400, Batch: 40, Settle: true,
			Make: func(r *rand.Rand) Attack { return &killAny{r: r, all: 3} },
		},
		{
			Name: "pause-leader", Number: "N3", What: "the leader is stopped for 2 to 6 s", Unit: "pause", CI: 5, Release: 500, Batch: 30, Settle: true,
			Make: func(r *rand.Rand) Attack { return &pauseLeader{r, 2 * time.Second, 6 * time.Second} },
		},
		{
			Name: "pause-leader-long", Number: "N4", What: "the leader is stopped for longer than any TTL", Unit: "pause", CI: 2, Release: 200, Batch: 15, Settle: true,
			Make: func(r *rand.Rand) Attack { return &pauseLeader{r, 3 * load.MaxTTL, 4 * load.MaxTTL} },
		},
		{
			Name: "pause-holder", Number: "N5", What: "a client that holds a lease and writes is stopped for longer than its TTL", Unit: "pause", CI: 5, Release: 500, Batch: 30,
			Make: func(r *rand.Rand) Attack { return &pauseHolder{r: r} },
		},
		{
			Name: "isolate-leader", Number: "N6", What: "the leader is cut off from the others, not from its clients", Unit: "cut", CI: 5, Release: 500, Batch: 30, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &isolateLeader{r: r} },
		},
		{
			Name: "cut-links", Number: "N7", What: "cuts in one direction, and between two nodes", Unit: "cut", CI: 3, Release: 300, Batch: 30, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &oddCuts{r: r} },
		},
		{
			Name: "packet-loss", Number: "N8", What: "links that lose 10 to 30 % of their packets", Unit: "time of 4 to 8 s", CI: 1, Release: 100, Batch: 15, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &lossyLinks{r} },
		},
		{
			Name: "slow-links", Number: "N8S", What: "links on which all is 20 to 800 ms late", Unit: "time of 4 to 8 s", CI: 1, Release: 100, Batch: 15, Settle: true,
			Make: func(r *rand.Rand) Attack { return &slowLinks{r: r} },
		},
		{
			Name: "unreliable-requests", Number: "N9", What: "an answer is lost, a request repeated, or held and sent late", Unit: "request", CI: 100, Release: 5000, Batch: 400, Gap: 100 * time.Millisecond, Proxied: true,
			Make: func(r *rand.Rand) Attack { return &badReplies{r: r} },
		},
		{
			Name: "slow-disk", Number: "N11", What: "each flush of a node takes 0.1 to 0.8 s, or 10 to 30 s", Unit: "time of some seconds", CI: 2, Release: 100, Batch: 12, Settle: true, Namespace: true,
			Detection: testbed.DiskBound, Make: func(r *rand.Rand) Attack { return &slowDisk{r: r} },
		},
		{
			Name: "slow-leader-disk", Number: "N11L", What: "each flush of the leader alone takes 0.3 to 2 s; once, followers then fail", Unit: "slow leader", CI: 2, Release: 50, Batch: 10, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &oneSlowDisk{r: r} },
		},
		{
			Name: "hung-disk", Number: "N12", What: "the leader's disk hangs", Unit: "hang", CI: 1, Release: 50, Batch: 10, Settle: true, Namespace: true,
			Detection: testbed.DiskBound, Make: func(r *rand.Rand) Attack { return &hungDisk{r: r} },
		},
		{
			Name: "failing-disk", Number: "N13", What: "the disk of a node fails its writes or flushes", Unit: "failure", CI: 3, Release: 100, Batch: 25, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &failingDisk{r: r} },
		},
		{
			Name: "full-disk", Number: "N14", What: "the disks of a minority are full, or of a majority", Unit: "time of some seconds", CI: 1, Release: 50, Batch: 2, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &fullDisk{r: r} },
		},
		{
			Name: "power-cut", Number: "N15", What: "the power of one node fails, or of all", Unit: "cut", CI: 10, Release: 600, Batch: 40, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &powerCut{r: r, all: 4} },
		},
		{
			Name: "damage-files", Number: "N16", What: "a file of a node that has stopped is damaged or missing", Unit: "damage", CI: 5, Release: 300, Batch: 18, Settle: true,
			Make: func(r *rand.Rand) Attack { return newDamage(r) },
		},
		{
			Name: "rolling-restart", Number: "N17", What: "all nodes are restarted by TERM, one after the other", Unit: "round", CI: 2, Release: 200, Batch: 15, Settle: true,
			Make: func(r *rand.Rand) Attack { return &rollingRestart{r: r} },
		},
		{
			Name: "transfer-storm", Number: "N18", What: "leadership is handed over again and again", Unit: "time of 4 to 8 s", CI: 1, Release: 50, Batch: 10, Settle: true,
			Make: func(r *rand.Rand) Attack { return &transferStorm{r} },
		},
		{
			Name: "replace-member", Number: "N19", What: "a member is removed, wiped, and joins anew", Unit: "replacement", CI: 3, Release: 200, Batch: 20, Settle: true,
			Make: func(r *rand.Rand) Attack { return &changeMembers{r: r} },
		},
		{
			Name: "kill-mid-snapshot", Number: "N21", What: "the leader is killed while it sends a snapshot to a node that was away", Unit: "kill", CI: 3, Release: 200, Batch: 10, Settle: true,
			Detection: 8 * time.Second, // its nodes run with timeouts of 2 s
			Make:      func(r *rand.Rand) Attack { return &halfSnapshot{r: r} },
		},
		{
			Name: "starve-cpu", Number: "N22", What: "a node gets a twentieth of a processor", Unit: "time of 4 to 8 s", CI: 1, Release: 50, Batch: 10, Settle: true,
			Make: func(r *rand.Rand) Attack { return &starve{r} },
		},
		{
			Name: "block-stderr", Number: "N23", What: "nobody reads what the leader logs", Unit: "blocked pipe", CI: 2, Release: 20, Batch: 5, Settle: true,
			Make: func(r *rand.Rand) Attack { return &blockedLog{r: r} },
		},
		{
			Name: "flood", Number: "N26", What: "more requests than the nodes can serve", Unit: "time of 4 to 8 s", CI: 3, Release: 50, Batch: 10, Settle: true,
			Make: func(r *rand.Rand) Attack { return &overload{r: r} },
		},
		{
			Name: "two-down", Number: "N27", What: "two of five nodes are killed, paused or shut down", Unit: "pair", CI: 3, Release: 300, Batch: 24, Settle: true, five: true,
			Make: func(r *rand.Rand) Attack { return &twoDown{r: r} },
		},
		{
			Name: "split-two", Number: "N28", What: "two nodes are split from the other three", Unit: "cut", CI: 4, Release: 300, Batch: 24, Settle: true, Namespace: true, five: true,
			Make: func(r *rand.Rand) Attack { return &split{isolateLeader: isolateLeader{r: r}} },
		},
		{
			Name: "partial-partition", Number: "N29", What: "partial partitions: some of five nodes reach both sides", Unit: "cut", CI: 6, Release: 300, Batch: 24, Settle: true, Namespace: true, five: true,
			Make: func(r *rand.Rand) Attack { return &partialCuts{r: r} },
		},
		{
			Name: "operator-commands", Number: "N30", What: "transfer, remove, join, backup and restore just before and after a fault begins", Unit: "fault", CI: 12, Release: 600, Batch: 12, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return newOperators(r) },
		},
		{
			Name: "clone-node", Number: "N41", What: "a copy of a node runs beside it, and then the leader is stopped", Unit: "copy", CI: 3, Release: 200, Batch: 15, Settle: true, Namespace: true,
			Make: func(r *rand.Rand) Attack { return &runClone{r} },
		},
	}
	return append(all, &Nemesis{
		Name: "mixed", Number: "N25", What: "all of it, at random", Unit: "minute", CI: 3, Release: 60, Batch: 1, Proxied: true, Settle: true,
		Make: func(r *rand.Rand) Attack { return newEverything(r, all) },
	})
}

// fits reports whether a cluster of so many nodes can have this fault.
func (n *Nemesis) fits(nodes int) bool { return !n.five || nodes == 5 }

// Chosen are the nemeses with these names or numbers, separated by commas; "" is all that fit so many nodes.
func Chosen(all []*Nemesis, names string, nodes int) ([]*Nemesis, error) {
	if nodes != 3 && nodes != 5 {
		return nil, fmt.Errorf("NODES (-nodes) must be 3 or 5, not %d", nodes)
	}
	if names == "" {
		return slices.DeleteFunc(slices.Clone(all), func(n *Nemesis) bool { return !n.fits(nodes) }), nil
	}
	var list []*Nemesis
	for name := range strings.SplitSeq(names, ",") {
		name = strings.TrimSpace(name)
		i := slices.IndexFunc(all, func(n *Nemesis) bool { return strings.EqualFold(n.Name, name) || strings.EqualFold(n.Number, name) })
		if i < 0 {
			return nil, fmt.Errorf("there is no fault %q: choose from %s", name, namesOf(all))
		}
		if !all[i].fits(nodes) {
			return nil, fmt.Errorf("%s needs five nodes: set NODES=5 (-nodes 5)", all[i].Name)
		}
		list = append(list, all[i])
	}
	return list, nil
}

func namesOf(all []*Nemesis) string {
	var names []string
	for _, n := range all {
		names = append(names, n.Name)
	}
	return strings.Join(names, ", ")
}
