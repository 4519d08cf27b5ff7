package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"fencepost/client"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

const (
	returnsBySnapshot = "a node is away for longer than the retention, and returns by a snapshot"
	failoverInCleanUp = "a failover in the middle of a clean-up"
	restartInCleanUp  = "a restart from a snapshot in the middle of a clean-up"

	// A clean-up of pileTransactions times pileKeys records takes five entries.
	pileTransactions, pileKeys = 40, 125
	// cleanUpFlush slows the disks, so that a fault can land between those entries.
	cleanUpFlush = 40 * time.Millisecond
)

// faultsBesideAbsence don't need all nodes.
var faultsBesideAbsence = []fault{
	{"leader crashes", 10, crashLeader},
	{"all crash", 2, crashAll},
	{"leader stands still", 5, holdLeader},
	{"leader is cut off", 10, cutLeader},
	{"leader is not heard", 4, muteLeader},
	{"leader hears nothing", 4, deafenLeader},
	{"two nodes cannot reach each other", 3, cutPair},
	{"links are slow", 3, slowLinks},
	{"a client is cut off", 4, cutClient},
	{"the leader's disk is slow", 3, slowDisk},
	{"leader is stopped in order", 6, stopLeader},
	{"leadership is handed over by command", 4, transferLeader},
}

// readLeader shows the state of whoever leads, if anybody does.
func (w *world) readLeader(see func(*fsm.State)) {
	if p := w.leading(); p != nil {
		_, _ = p.node.Read(context.Background(), true, see) // it fails if the node has just stopped
	}
}

// keepNodeAway keeps a node down while the others, under faults, forget all that it knows.
func (l *longRun) keepNodeAway() {
	w := l.w
	away := w.hosts[l.r.IntN(len(w.hosts))]
	away.keepDown()
	left, had := l.log.clock(), away.disk.lastIndex()
	deadline := time.Now().Add(longLasts)
	for l.log.clock() < left+retention+time.Minute && time.Now().Before(deadline) && !w.wrong.any() {
		f := drawFault(faultsBesideAbsence, l.r)
		if f.land(w, l.r) {
			w.effects.count("while a node is away: " + f.name)
		}
		time.Sleep(between(l.r, 0, faultPause))
	}
	w.expectServing(healBound)
	needsSnapshot := w.expect(healBound, "the others have cut their logs", func() bool { return cutLogs(w.others(away), had+1) })
	lasted := l.log.clock() - left
	wanted := w.liveness.index.Load()
	away.found()
	w.must(away.start())
	caughtUp := w.expect(2*healBound, "the node that was away has caught up", func() bool {
		p := away.up.Load()
		return p != nil && p.node.Status().Index >= wanted
	})
	if needsSnapshot && caughtUp && lasted > retention {
		w.effects.count(returnsBySnapshot)
	}
}

// cutLogs has the hosts take a snapshot, and reports whether none of them has an entry any more.
func cutLogs(hosts []*host, index uint64) bool {
	for _, h := range hosts {
		if p := h.up.Load(); p != nil {
			p.inspector.snapshot()
		}
	}
	return !slices.ContainsFunc(hosts, func(h *host) bool { return h.disk.termAt(index) != 0 })
}

// keepDown crashes the node. No fault starts it before it is found.
func (h *host) keepDown() {
	h.change <- struct{}{}
	h.lost = true
	<-h.change
	h.crash()
}

// A cleanUp is the removal of thousands of deleted keys' records, which all fall due when one lease is released.
type cleanUp struct {
	l     *longRun
	token uint64
}

const cleanUpLease = "pile"

func (c *cleanUp) holdFloor() { c.token = c.l.grant(cleanUpLease, outlivesWorld) }

// pileUp creates and deletes the keys.
func (c *cleanUp) pileUp() {
	for i := range pileTransactions {
		for _, kind := range []string{wire.OpPut, wire.OpDelete} {
			txn := client.TxnRequest{Token: c.token}
			for j := range pileKeys {
				op := wire.TxnOp{Op: kind, Key: fmt.Sprintf("pile/%d/%d", i, j)}
				if kind == wire.OpPut {
					op.ValueBase64 = new("")
				}
				txn.Ops = append(txn.Ops, op)
			}
			c.l.insist(fmt.Sprint("pile-", kind, i), func(ctx context.Context) error {
				_, err := c.l.c.Txn(ctx, txn)
				return err
			})
		}
	}
}

// underWay reports whether some of the records are gone, and others are still due.
func (c *cleanUp) underWay(s *fsm.State) bool {
	_, hasFirst := s.Key("pile/0/0")
	_, hasLast := s.Key("pile/9/99") // in the order of names
	return !hasFirst && hasLast
}

// interrupt starts the clean-up, and crashes the leader in the middle of it, just after a snapshot.
func (c *cleanUp) interrupt() {
	w := c.l.w
	c.pileUp()
	leader := w.awaitCalm()
	if leader == nil {
		return
	}
	p := leader.up.Load()
	term, _ := leader.leads()
	heal := slowDown(w.hosts, cleanUpFlush)
	defer heal()
	c.l.start(func() { c.l.release(cleanUpLease, c.token) })
	if !c.awaitUnderWay(0) {
		return
	}
	links := w.across([]*host{leader}, w.others(leader))
	for _, link := range links {
		link.cut()
	}
	leader.disk.slow(0)
	p.inspector.snapshot()
	leader.crash()
	for _, link := range links {
		link.heal()
	}
	if c.awaitUnderWay(term) {
		w.effects.count(failoverInCleanUp)
	}
	state, err := fsm.ReadSnapshot(bytes.NewReader(leader.disk.newestSnapshot().data))
	w.must(err)
	w.must(leader.start())
	if err == nil && c.underWay(state) {
		w.effects.count(restartInCleanUp)
	}
}

// awaitUnderWay reports whether a leader of a later term was seen in the middle of the clean-up.
func (c *cleanUp) awaitUnderWay(afterTerm uint64) (seen bool) {
	w := c.l.w
	for began := time.Now(); !seen && time.Since(began) < healBound; time.Sleep(cleanUpFlush / 8) {
		if p := w.leading(); p != nil && p.node.Status().Term > afterTerm {
			w.readLeader(func(s *fsm.State) { seen = c.underWay(s) })
		}
	}
	return seen
}
