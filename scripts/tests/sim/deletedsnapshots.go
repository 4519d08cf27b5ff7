package sim

import (
	"math/rand/v2"
	"slices"
	"time"
)

// snapshotReplaced is an effect: a node whose log is cut has replaced its deleted snapshots.
const snapshotReplaced = "deleted snapshots are replaced"

// replacementBound covers a node's pause between two looks, and one failed attempt.
const replacementBound = 15 * time.Second

// deleteSnapshots deletes the snapshots under all nodes. Each must soon be able to start again, and one does.
func deleteSnapshots(w *world, r *rand.Rand) bool {
	if !w.calm() {
		return false
	}
	landed := false
	for _, h := range w.hosts {
		h.up.Load().inspector.snapshot()
		landed = h.disk.deleteSnapshots() || landed
	}
	needed := slices.ContainsFunc(w.hosts, lacksSnapshot)
	replaced := func() bool { return !slices.ContainsFunc(w.hosts, lacksSnapshot) }
	if !w.expect(replacementBound, "each node whose log is cut has a snapshot again", replaced) {
		return true
	}
	if needed {
		w.effects.count(snapshotReplaced)
	}
	crashAny(w, r)
	return landed
}

// deleteSnapshots keeps their meta data, which the inspector compares with Raft's.
func (d *disk) deleteSnapshots() (found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, s := range d.snapshots {
		d.snapshots[i] = &snapshot{meta: s.meta, deleted: true}
	}
	return len(d.snapshots) > 0
}

// lacksSnapshot reports whether a host needs its newest snapshot, which was deleted.
func lacksSnapshot(h *host) bool {
	newest := h.disk.newestSnapshot()
	first, _ := h.disk.logs.FirstIndex() // a store in memory does not fail
	last, _ := h.disk.logs.LastIndex()
	return newest.deleted && (first != 1 || last < newest.meta.Index)
}

// newestSnapshot may have been deleted. It is empty if there never was one.
func (d *disk) newestSnapshot() snapshot {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.snapshots) == 0 {
		return snapshot{}
	}
	return *d.snapshots[len(d.snapshots)-1]
}
