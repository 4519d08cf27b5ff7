package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// maxTailEntries is the most entries that count as a disk's last append.
const maxTailEntries = 16

// damageTail lets a bare majority acknowledge entries and crash. One bit flips in the last append of
// one of them, which then starts together with the nodes that have missed the entries. If its journal
// refuses, it is replaced.
func damageTail(w *world, r *rand.Rand) bool {
	w.replacing <- struct{}{} // damage beside a lost disk could lose what was acknowledged
	defer func() { <-w.replacing }()
	leader := w.leader()
	if leader == nil {
		return false
	}
	others := shuffled(r, w.others(leader))
	behind := others[:len(others)/2]
	majority := shuffled(r, append([]*host{leader}, others[len(others)/2:]...))
	for _, h := range behind {
		h.crash()
	}
	time.Sleep(between(r, 200*time.Millisecond, time.Second))
	for _, h := range majority {
		h.crash()
	}
	damaged := majority[0]
	landed, refusal := damaged.spoilTail(1+r.IntN(maxTailEntries), 0, flipBit(r))
	if refusal != nil {
		damaged.absent.Store(true)
		defer damaged.absent.Store(false)
		damaged.lose()
	}
	w.startAll(append([]*host{damaged}, behind...))
	time.Sleep(between(r, time.Second, 3*time.Second))
	w.startAll(w.hosts)
	if refusal != nil {
		ctx, cancel := context.WithTimeout(context.Background(), replaceBound)
		defer cancel()
		w.rejoin(ctx, damaged)
	}
	return landed
}

// tearTail cuts the power of all nodes, and leaves only some sectors of the entries that the leader
// alone has written. All nodes must start again by themselves.
func tearTail(w *world, r *rand.Rand) bool {
	w.replacing <- struct{}{} // a disk that is lost meanwhile may have had those entries, too
	defer func() { <-w.replacing }()
	leader := w.leader()
	if leader == nil {
		return false
	}
	term, leads := leader.leads()
	links := w.across([]*host{leader}, w.others(leader))
	for _, l := range links {
		l.cut()
	}
	time.Sleep(between(r, 50*time.Millisecond, 200*time.Millisecond))
	for _, h := range w.hosts {
		h.crash()
	}
	shared := uint64(0)
	for _, h := range w.others(leader) {
		shared = max(shared, h.disk.lastIndex())
	}
	landed := false
	if leads && leader.disk.termAt(leader.disk.lastIndex()) == term && leader.disk.termAt(shared) == term {
		var refusal error
		if landed, refusal = leader.spoilTail(maxTailEntries, shared, loseSectors(r)); refusal != nil {
			w.wrong.add(fmt.Sprintf("P9 %s needs an operator after a power cut: %v", leader.name, refusal))
		}
	}
	for _, l := range links {
		l.heal()
	}
	w.startAll(w.hosts)
	return landed
}

func (w *world) startAll(hosts []*host) {
	for _, h := range hosts {
		w.must(h.start())
	}
}

// spoilTail takes up to count entries behind an index for the last append of a node that is down. It
// spoils them in a real journal, and leaves on the disk what that journal then has. refusal is why
// the node would not start.
func (h *host) spoilTail(count int, behind uint64, spoil spoiler) (landed bool, refusal error) {
	h.change <- struct{}{}
	defer func() { <-h.change }()
	tail := h.disk.tail(count, behind)
	if h.up.Load() != nil || len(tail) == 0 {
		return false, nil
	}
	kept, refusal, err := throughJournal(tail, spoil)
	if err != nil || refusal != nil {
		h.w.must(err)
		return err == nil, refusal
	}
	for i, data := range kept {
		if i >= len(tail) || !bytes.Equal(data, tail[i].Data) {
			h.w.wrong.add(fmt.Sprintf("P9 the journal of %s has an entry that was never written", h.name))
		}
	}
	if len(kept) < len(tail) {
		h.disk.dropFrom(tail[len(kept)].Index)
	}
	return true, nil
}

// lastIndex is that of the last entry, in the log or in a snapshot.
func (d *disk) lastIndex() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	last, _ := d.logs.LastIndex() // a store in memory does not fail
	return max(last, d.snapshotIndexLocked())
}

func (d *disk) snapshotIndexLocked() (index uint64) {
	for _, s := range d.snapshots {
		index = max(index, s.meta.Index)
	}
	return index
}

// tail returns up to count entries at the end of the log, which are behind an index and in no snapshot.
func (d *disk) tail(count int, behind uint64) (entries []*raft.Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	last, _ := d.logs.LastIndex()
	for i := last; i > max(behind, d.snapshotIndexLocked()) && len(entries) < count; i-- {
		l := new(raft.Log)
		if d.logs.GetLog(i, l) != nil {
			break
		}
		entries = append(entries, l)
	}
	slices.Reverse(entries)
	return entries
}

func (d *disk) dropFrom(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	last, _ := d.logs.LastIndex()
	_ = d.logs.DeleteRange(index, last)
}
