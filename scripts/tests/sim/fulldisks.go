package sim

import (
	"io/fs"
	"math/rand/v2"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// fillDisks leaves some disks, or all, without room. Half of the time one of their nodes then
// crashes, which brings back what a failed append has written.
func fillDisks(w *world, r *rand.Rand) bool {
	hosts := shuffled(r, w.others(nil))[:1+r.IntN(len(w.hosts))]
	before := failedAppends(hosts)
	for _, h := range hosts {
		h.disk.full.Store(true)
	}
	w.hold(between(r, 100*time.Millisecond, 3*time.Second))
	if r.IntN(2) == 0 {
		w.crash(hosts[0], 0)
	}
	for _, h := range hosts {
		h.disk.full.Store(false)
	}
	return failedAppends(hosts) > before
}

func failedAppends(hosts []*host) (count int64) {
	for _, h := range hosts {
		count += h.disk.failedAppends.Load()
	}
	return count
}

func errNoRoom(file string) error {
	return &fs.PathError{Op: "write", Path: file, Err: syscall.ENOSPC}
}

// exitsForRoom reports whether this is one of the documented reasons to exit on a full disk.
func exitsForRoom(why string) bool {
	if !strings.HasSuffix(why, syscall.ENOSPC.Error()) && !strings.HasSuffix(why, syscall.EMFILE.Error()) {
		return false
	}
	return strings.Contains(why, "a change of the members") || strings.Contains(why, "the end of the log was deleted")
}

// fits is false if the disk is full or descriptors are lacking, unless hasRoom has accepted these entries before.
func (m *mounted) fits(entries []*raft.Log) bool {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	last := entries[len(entries)-1]
	return !m.d.full.Load() && !m.d.noDescriptor.Load() || last.Term == m.reserved.term && last.Index <= m.reserved.index
}

// failsAtOnce decides whether a failing append takes no time. A winner then steps down before anybody hears from it.
func (m *mounted) failsAtOnce() bool {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	return m.d.noDescriptor.Load() || m.d.rng.IntN(2) == 0
}

// storePart is an append that finds the disk full. As in the journal, its first entries may fit
// into the current file. They are not in the log, but are back after a crash.
func (m *mounted) storePart(entries []*raft.Log, beginsAnew bool) error {
	d := m.d
	d.failedAppends.Add(1)
	d.written.add(d.termAt(entries[0].Index-1), entries)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.boot != m.boot {
		return errCrashed
	}
	if beginsAnew {
		clearLog(m.logs)
		d.forgetDeletedLocked()
	}
	if count := d.rng.IntN(len(entries)); count > 0 {
		d.truncated = entries[:count:count]
	}
	if d.noDescriptor.Load() {
		return errNoDescriptor()
	}
	return errNoRoom("log")
}
