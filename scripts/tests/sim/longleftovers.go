package sim

import (
	"context"
	"fmt"
	"time"

	"fencepost/fsm"
	"fencepost/scripts/testkit/check"
)

// idleBound is by when an idle cluster has forgotten everything: the longest TTL of the load, the
// retention, and a margin for slow clocks.
const idleBound = managedTTL + retention + 90*time.Second

// recordOverheadBytes is what the data quota counts for each record, beside its texts and its value.
const recordOverheadBytes = 64

// leftovers waits, without load or faults, until no node has anything but what the promises keep.
func (l *longRun) leftovers() *check.Verdict {
	v := &check.Verdict{Name: "P5, P6, P11 an idle cluster keeps only what it has promised"}
	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		v.Findings = nil
		for _, h := range l.w.hosts {
			p := h.up.Load()
			if p == nil {
				v.Find("%s is down", h.name)
				continue
			}
			_, err := p.node.Read(context.Background(), true, func(s *fsm.State) {
				for _, surplus := range l.unpromised(s) {
					v.Find("%s %s", h.name, surplus)
				}
			})
			l.w.must(err)
		}
		if len(v.Findings) == 0 || time.Since(began) > idleBound {
			v.Count("%d nodes", len(l.w.hosts))
			return v
		}
	}
}

// unpromised says how a state differs from the values, and from what a held lease keeps: itself,
// its acquire, and the records of the keys that its own or newer tokens have deleted.
func (l *longRun) unpromised(s *fsm.State) (all []string) {
	got := s.Counts()
	records, _ := s.Keys("", "", got.Keys+1)
	want := fsm.Counts{Keys: len(records)}
	if l.held != nil {
		want.Leases = 1
		want.Held = 1
		want.Requests = 1
		records = append(records, l.keptRecords(s)...)
		for _, key := range l.held.deleted {
			if _, ok := s.Key(key); !ok {
				all = append(all, "has lost the record of "+key)
			}
		}
	}
	want.Records = len(records)
	for _, k := range records {
		want.DataBytes += uint64(len(k.Key)+len(k.Value)+len(k.ContentType)+len(k.Lease)) + recordOverheadBytes
	}
	if got != want {
		all = append(all, fmt.Sprintf("has %+v, want %+v", got, want))
	}
	return all
}

// keptRecords returns the deleted keys whose record the held lease justifies: by their watermark, or
// because an admin has deleted them under a newer token of their owner (P16).
func (l *longRun) keptRecords(s *fsm.State) (kept []*fsm.Key) {
	for key := range l.log.writtenKeys() {
		if k, ok := s.Key(key); ok && !k.Present && (k.Watermark >= l.held.token || k.Lease == managedLease) {
			kept = append(kept, k)
		}
	}
	return kept
}
