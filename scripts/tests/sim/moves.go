package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/testtools"
)

// reportBound is how long the cluster may take to serve again and to name a node, if nothing else is wrong.
const reportBound = 10 * time.Second

// reportTime allows for withheld messages. A leader whose call for an election is held up waits for
// seconds before it calls again, and twice as long the next time.
func (w *world) reportTime() time.Duration {
	if w.lateMessages.active.Load() {
		return 6 * reportBound
	}
	return reportBound
}

// loneEvery is how many faults there are for one of loneFaults.
const loneEvery = 14

// loneFaults meet no other fault. They check what the cluster reports, and a copy whose member is
// down or cut off from the start is beyond what a node can detect (P9).
var loneFaults = []fault{
	{"a copy of a node runs beside it", 3, runClone},
	{"the old machine boots after a move", 3, bootOldMachine},
	{"a stale copy replaces its node", 1, replaceByCopy},
	{"a node with a false HTTP address leads", 3, leadWithFalseHTTP},
	{"a node has a false Raft address", 1, followWithFalseRaft},
	{"a leader behind a firewall gives way", 2, firewallLeader},
	{"all restart, and DNS is late", 1, restartWithLateDNS},
	{"two nodes swap their addresses", 2, swapAddresses},
	{"the snapshots of all nodes are deleted", 2, deleteSnapshots},
}

func moveOne(w *world, r *rand.Rand) bool { return w.move(r, w.victims(r)[:1]) }

func moveMajority(w *world, r *rand.Rand) bool { return w.move(r, w.victims(r)[:len(w.hosts)/2+1]) }

func moveAll(w *world, r *rand.Rand) bool { return w.move(r, w.hosts) }

// mayMove is false under the race detector, which would report a harmless race in hashicorp/raft
// whenever a member's address changes.
func mayMove() bool { return !testtools.Race() }

// move restarts nodes at new addresses, and waits until those are recorded.
func (w *world) move(r *rand.Rand, movers []*host) bool {
	if !mayMove() {
		return false
	}
	w.replacing <- struct{}{} // one change of the members at a time
	defer func() { <-w.replacing }()
	for _, h := range movers {
		w.net.places.move(h.name)
		h.absent.Store(true)
		defer h.absent.Store(false)
	}
	var wg sync.WaitGroup
	for _, h := range movers {
		away := between(r, 0, 2*time.Second)
		wg.Go(func() {
			h.crash()
			time.Sleep(away)
			w.must(h.start())
		})
	}
	wg.Wait()
	w.expect(replaceBound, "the new addresses are recorded", func() bool {
		return !slices.ContainsFunc(movers, func(h *host) bool { return !w.recorded(h) })
	})
	return true
}

// swapAddresses restarts two nodes, each at the other's address, where its messages for that one reach itself.
func swapAddresses(w *world, r *rand.Rand) bool {
	if !mayMove() || !w.calm() {
		return false
	}
	pair := w.victims(r)[:2]
	swapped := []place{w.net.places.of(pair[1].name), w.net.places.of(pair[0].name)}
	for _, h := range pair {
		h.absent.Store(true)
		h.crash()
	}
	for i, h := range pair {
		w.net.places.set(h.name, swapped[i])
	}
	w.startAll(pair)
	w.calm()
	return w.move(r, pair) // to addresses with their own names, by which clients find them
}

// recorded says that a node is ready, and recorded at the addresses that it advertises.
func (w *world) recorded(h *host) bool {
	p := h.up.Load()
	if p == nil || p.node.Ready() != nil {
		return false
	}
	own := p.node.PeerStatus()
	members, _ := p.node.Members(cluster.WithoutProbes(context.Background())) // an error names none
	return slices.ContainsFunc(members, func(m cluster.Member) bool {
		return m.ID == own.ID && m.Version != "" && m.HTTPAddr == own.HTTPAddr && m.RaftAddr == own.RaftAddr
	})
}

// expect waits for a state, and makes it a finding if that doesn't come.
func (w *world) expect(bound time.Duration, what string, ok func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	if until(ctx, ok) {
		return true
	}
	w.wrong.add(fmt.Sprintf("not within %s before %s: %s (%s)", bound, time.Now().Format("15:04:05.000"), what, w.describe(w.topology())))
	return false
}

// calm waits until all nodes are ready after the faults before.
func (w *world) calm() bool {
	w.late.Store(false) // a node whose registration is dropped can't announce a false address
	return w.expect(replaceBound, "all nodes are ready", func() bool {
		return !slices.ContainsFunc(w.hosts, func(h *host) bool { return !w.recorded(h) })
	})
}

// statusAt asks a node for the leader's status, as an operator does. It returns nil if there is no answer.
func (w *world) statusAt(h *host) *wire.Cluster {
	operator := &http.Client{Transport: &http.Transport{DialContext: w.net.dialer("operator"), DisableKeepAlives: true}, Timeout: 2 * time.Second}
	resp, err := operator.Get("http://" + h.name + ":80/v1/cluster")
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var s wire.Cluster
	if resp.StatusCode != http.StatusOK || json.NewDecoder(resp.Body).Decode(&s) != nil {
		return nil
	}
	return &s
}

// expectReport checks that all other nodes reach a leader, whose status has a problem of this node with this text.
func (w *world) expectReport(h *host, text string) {
	names := func(problem string) bool {
		return strings.HasPrefix(problem, h.name+": ") && strings.Contains(problem, text)
	}
	w.expect(w.reportTime(), fmt.Sprintf("the other nodes serve, and report %q of %s", text, h.name), func() bool {
		return !slices.ContainsFunc(w.others(h), func(other *host) bool {
			s := w.statusAt(other)
			return s == nil || s.Leader == "" || !slices.ContainsFunc(s.Problems, names)
		})
	})
}

// expectRecord checks that a node is recorded where it listens.
func (w *world) expectRecord(h *host) {
	address := w.net.places.of(h.name).address
	s := w.statusAt(w.others(h)[0])
	if s == nil {
		return // expectReport checks that there are answers
	}
	for _, n := range s.Nodes {
		if n.Name == h.name && (n.HTTPAddr != address+":80" || n.RaftAddr != string(raftAddress(address))) {
			w.wrong.add(fmt.Sprintf("%s runs at %s, and is recorded at %s and %s", h.name, address, n.HTTPAddr, n.RaftAddr))
		}
	}
}

// falseAddress is another member's, or nobody's.
func (w *world) falseAddress(r *rand.Rand, h *host) string {
	return []string{refusing, silent, w.net.places.of(shuffled(r, w.others(h))[0].name).address}[r.IntN(3)]
}

// restartAt restarts a node with other flags.
func (w *world) restartAt(h *host, p place) {
	w.net.places.set(h.name, p)
	h.crash()
	w.must(h.start())
}

func leadWithFalseHTTP(w *world, r *rand.Rand) bool {
	if !w.calm() {
		return false
	}
	h := w.hosts[r.IntN(len(w.hosts))]
	right := w.net.places.of(h.name)
	w.restartAt(h, place{address: right.address, falseHTTP: w.falseAddress(r, h)})
	defer w.restartAt(h, right)
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	led := until(ctx, func() bool { return w.transferTo(h) && w.leader() == h })
	time.Sleep(time.Second) // it would record its address meanwhile
	w.expectReport(h, "--advertise-http")
	w.expect(w.reportTime(), h.name+" has given leadership away", func() bool { return w.leader() != h })
	w.expectRecord(h)
	return led
}

func followWithFalseRaft(w *world, r *rand.Rand) bool {
	if !w.calm() {
		return false
	}
	h := w.victims(r)[0]
	right := w.net.places.of(h.name)
	w.restartAt(h, place{address: right.address, falseRaft: w.falseAddress(r, h)})
	defer w.restartAt(h, right)
	w.expectReport(h, "--advertise-raft")
	w.expectRecord(h)
	crashLeader(w, r)
	return true
}
