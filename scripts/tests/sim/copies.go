package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// copyHost is the name of the machine that a copy runs on.
const copyHost = "copy"

// copyFrom puts in place of this disk's contents what another one has at this moment.
func (d *disk) copyFrom(from *disk) {
	logs := raft.NewInmemStore() // which does not fail
	from.mu.Lock()
	first, _ := from.logs.FirstIndex()
	last, _ := from.logs.LastIndex()
	for index := first; index <= last; index++ {
		if entry := new(raft.Log); from.logs.GetLog(index, entry) == nil {
			_ = logs.StoreLog(entry)
		}
	}
	for _, key := range []string{"CurrentTerm", "LastVoteTerm"} {
		value, _ := from.logs.GetUint64([]byte(key))
		_ = logs.SetUint64([]byte(key), value)
	}
	if vote, err := from.logs.Get([]byte("LastVoteCand")); err == nil {
		_ = logs.Set([]byte("LastVoteCand"), vote)
	}
	snapshots := slices.Clone(from.snapshots)
	from.mu.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.logs, d.snapshots = logs, snapshots
	d.forgetDeletedLocked()
}

// copyNode copies a node's disk to another machine, which is still off. end destroys that.
func (w *world) copyNode(h *host, address string) (c *host, end func()) {
	c = &host{w: w, name: copyHost, copyOf: h.name, id: h.id, replaced: h.replaced, disk: newDisk(w.newRand(), &w.written), change: make(chan struct{}, 1)}
	c.disk.copyFrom(h.disk)
	w.net.places.set(copyHost, place{address: address})
	w.copy.Store(c)
	return c, func() {
		c.crash()
		w.copy.Store(nil)
	}
}

// runClone starts a copy of a running node, as a cloned virtual machine does.
func runClone(w *world, r *rand.Rand) bool {
	if !w.calm() {
		return false
	}
	h := w.hosts[r.IntN(len(w.hosts))]
	c, end := w.copyNode(h, copyHost)
	defer end()
	w.startCopy(r, h, c)
	w.leaveOnlyCopy(r, h, c)
	return true
}

// bootOldMachine moves a node, and then starts what it has left behind.
func bootOldMachine(w *world, r *rand.Rand) bool {
	if !mayMove() || !w.calm() {
		return false
	}
	h := w.hosts[r.IntN(len(w.hosts))]
	h.crash()
	c, end := w.copyNode(h, w.net.places.of(h.name).address)
	defer end()
	w.move(r, []*host{h})
	w.hold(time.Second) // Raft's configuration changes just after the record
	switch r.IntN(3) {
	case 0:
		w.startCopy(r, h, c)
	case 1: // while the node restarts
		h.crash()
		w.must(c.start())
		time.Sleep(between(r, time.Second, 4*time.Second))
		w.must(h.start())
		w.calm()
		w.expectRecord(h)
	default: // it meets no leader, only members that know of the move
		w.calm()
	}
	w.leaveOnlyCopy(r, h, c)
	return true
}

// startCopy checks that the cluster reports a copy, and keeps the member.
func (w *world) startCopy(r *rand.Rand, h, c *host) {
	time.Sleep(between(r, 0, time.Second))
	w.must(c.start())
	time.Sleep(between(r, 2*time.Second, 3*time.Second))
	w.expectReport(h, "copy")
	w.expectRecord(h)
}

// leaveOnlyCopy lets a bare majority with h take writes, and then crashes it. The copy and the
// nodes that lack those writes are a majority, too, and must elect nobody.
func (w *world) leaveOnlyCopy(r *rand.Rand, h, c *host) {
	others := shuffled(r, w.others(h))
	lack, have := others[:len(others)/2], append(others[len(others)/2:], h)
	for _, n := range lack {
		n.crash()
	}
	w.hold(between(r, time.Second, 2*time.Second))
	for _, n := range have {
		n.crash()
	}
	if r.IntN(2) == 0 {
		c.crash()
	}
	for _, n := range slices.Concat(lack, []*host{c}) {
		w.must(n.start())
	}
	time.Sleep(between(r, 3*time.Second, 5*time.Second))
	if w.leader() != nil {
		w.wrong.add("P9 a leader was elected with the vote of a stale copy of " + h.name)
	}
	for _, n := range have {
		w.must(n.start())
	}
}

// replaceByCopy ends a node for good while its stale copy runs. That catches up and takes its place.
func replaceByCopy(w *world, r *rand.Rand) bool {
	if !mayMove() || !w.calm() {
		return false
	}
	h := w.hosts[r.IntN(len(w.hosts))]
	c, end := w.copyNode(h, copyHost)
	w.startCopy(r, h, c)
	h.crash()
	replaced := w.expect(healBound, "the copy of "+h.name+" is recorded", func() bool { return w.recorded(c) })
	end()
	if replaced { // the world goes on with its own hosts, so the node moves back to one
		h.disk.copyFrom(c.disk)
	}
	return w.move(r, []*host{h})
}
