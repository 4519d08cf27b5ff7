package history

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"fencepost/fsm/fsmpb"
)

// Why says why records are missing.
type Why uint8

// These numbers are stored.
const (
	NotRecorded Why = 1 // by this node; another one may have them
	Dropped     Why = 2 // for newer ones
	Limited     Why = 3 // the query asked for fewer
)

// A Gap is a range of entries whose records may be missing. Its times are as in a Record.
type Gap struct {
	Why     Why    `json:"why"`
	After   uint64 `json:"after"`
	Through uint64 `json:"through"`
	FromMS  int64  `json:"from_ms"`
	UntilMS int64  `json:"until_ms"`
}

// A Query asks for the history of a name, or without one for the refusals of all names with a prefix.
type Query struct {
	Name, Prefix string
	SinceMS      int64 // leaves out what ended before
	Limit        int   // of tenures, and of refusals
}

// A List is records by their last entry, the oldest first, and what may be missing among them.
type List struct {
	Records []Record
	Gaps    []Gap
}

// An Answer is what a node knows.
type Answer struct{ Tenures, Refusals List }

// Read answers a query. Its only error is that of ctx, if the disk is busy for too long.
func (s *Store) Read(ctx context.Context, q Query) (a Answer, err error) {
	holders := map[uint64]string{} // of the lease, by token
	if q.Name != "" {
		ours := func(r *Record) bool {
			if r.Lease == q.Name && r.kind == kindTenure {
				holders[r.Token] = r.Holder
			}
			return r.Lease == q.Name
		}
		if err := s.scan(ctx, tenureFile(q.Name), q, &a.Tenures, ours); err != nil {
			return a, err
		}
	}
	s.mu.Lock()
	missed, restores := slices.Clone(s.missed), slices.Clone(s.restores)
	if !s.open {
		missed = []Gap{{Why: NotRecorded, Through: math.MaxUint64}}
	}
	s.mu.Unlock()
	unknown := unknownWriters{holderGaps: slices.Concat(a.Tenures.Gaps, missed)}
	concerns := func(r *Record) bool {
		if q.Name == "" {
			// A marker matches if its dropped keys may begin with Prefix. Any record matches if its key or one of its
			// two leases does.
			return r.isMarker() && strings.HasPrefix(q.Prefix, r.Key) ||
				strings.HasPrefix(r.Key, q.Prefix) || strings.HasPrefix(r.Lease, q.Prefix) || strings.HasPrefix(r.KeyLease, q.Prefix)
		}
		if holder, ok := holders[r.Token]; ok && r.Token < r.Index { // else it had not been issued yet
			if cmp.Or(r.Lease, r.KeyLease) != q.Name {
				r.CurrentHolder, r.CurrentToken = "", 0 // of another lease
			}
			r.Lease, r.Holder = q.Name, holder
		}
		// A name without tenures may be a key, and may then be one of the dropped keys that the marker stands for.
		if r.isMarker() && len(holders) == 0 && strings.HasPrefix(q.Name, r.Key) {
			return true
		}
		if r.Lease == q.Name || r.KeyLease == q.Name || r.Key == q.Name {
			return true
		}
		// A refusal may still belong to this lease if its writer is unknown, its token was really issued (REASON_NONE
		// means that it was not), and it is recent enough for the query.
		if !r.isMarker() && r.Lease == "" && r.Reason != fsmpb.Reason_REASON_NONE && !r.endedBefore(q.SinceMS) {
			unknown.note(r)
		}
		return false
	}
	for i := tenureFiles; i < allFiles; i++ {
		if err := s.scan(ctx, i, q, &a.Refusals, concerns); err != nil {
			return a, err
		}
	}
	for i := range a.Tenures.Records {
		a.Tenures.Records[i].endAtRestore(restores, missed)
	}
	a.Tenures.Records = slices.DeleteFunc(a.Tenures.Records, func(r Record) bool { return r.endedBefore(q.SinceMS) })
	a.Refusals.Gaps = append(a.Refusals.Gaps, unknown.gaps...)
	a.Refusals.finish(q, missed)
	if q.Name != "" {
		a.Tenures.finish(q, missed)
	}
	return a, nil
}

// endedBefore reports whether the record is known to have ended before the time ms.
func (r *Record) endedBefore(ms int64) bool { return r.AtMS != 0 && r.AtMS < ms }

// unknownWriters turns refusals whose writer is not known into gaps. If such a token falls into a gap
// among a lease's holders, the refusal may be that lease's, and the answer has to say so.
type unknownWriters struct {
	holderGaps []Gap
	gaps       []Gap // among the refusals, one for each reason
}

func (u *unknownWriters) note(r *Record) {
	cause := slices.IndexFunc(u.holderGaps, func(g Gap) bool { return g.Why != Limited && g.After < r.Token && r.Token <= g.Through })
	if cause < 0 {
		return
	}
	own := Gap{Why: u.holderGaps[cause].Why, After: r.Index - 1, Through: r.Index, FromMS: r.AtMS, UntilMS: r.AtMS}
	switch i := slices.IndexFunc(u.gaps, func(g Gap) bool { return g.Why == own.Why }); {
	case i < 0:
		u.gaps = append(u.gaps, own)
	case own.After < u.gaps[i].After:
		u.gaps[i].After, u.gaps[i].FromMS = own.After, own.FromMS
	case own.Through > u.gaps[i].Through:
		u.gaps[i].Through, u.gaps[i].UntilMS = own.Through, own.UntilMS
	}
}

// endAtRestore gives a tenure that a restore has ended the time of that, or none if it is not known.
func (r *Record) endAtRestore(restores []restore, missed []Gap) {
	if !r.isOpen() && r.Reason != fsmpb.Reason_REASON_RESTORED {
		return
	}
	r.AtMS = 0
	i := slices.IndexFunc(restores, func(x restore) bool { return x.Index > r.Token })
	if i >= 0 && !slices.ContainsFunc(missed, func(g Gap) bool { return g.Through > r.Token && g.After < restores[i].Index }) {
		r.Reason, r.Index, r.AtMS = fsmpb.Reason_REASON_RESTORED, restores[i].Index, restores[i].AtMS
	}
}

// scan adds the wanted records of a file to a list.
func (s *Store) scan(ctx context.Context, file int, q Query, l *List, wanted func(*Record) bool) error {
	select {
	case s.filesLock <- struct{}{}: // held during decoding too, so that only one query at a time has a file in memory
		defer func() { <-s.filesLock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	s.mu.Lock()
	open, buffer, seenMS := s.open, s.buffers[file], s.seenMS
	s.mu.Unlock()
	if !open {
		return nil
	}
	data, err := s.files[file].read(time.Now().UnixMilli())
	if written := s.files[file].through; err != nil && written > 0 {
		l.Gaps = append(l.Gaps, Gap{Why: NotRecorded, Through: written, UntilMS: seenMS})
	}
	found := l.Records
	decode(append(data, buffer...), func(r *Record) {
		gap := Gap{Why: Dropped, Through: r.Index, UntilMS: r.AtMS}
		switch {
		case r.kind == kindLost:
			gap.Why = NotRecorded
			fallthrough
		case r.kind == kindEvicted:
			l.Gaps = append(l.Gaps, gap)
		case !wanted(r):
		case r.kind == kindTrimmed:
			l.Gaps = append(l.Gaps, gap)
		default:
			found = append(found, *r)
		}
	})
	// merge combines each grant with the end of its tenure, drops duplicates, and sorts the records, oldest first.
	found = slices.DeleteFunc(merge(found), func(r Record) bool { return r.endedBefore(q.SinceMS) })
	if extra := len(found) - q.Limit; extra > 0 {
		cut := Gap{Why: Limited}
		found = slices.DeleteFunc(found, func(r Record) bool {
			extra--
			if extra < 0 || r.isOpen() {
				return false
			}
			cut.Through, cut.UntilMS = r.Index, r.AtMS
			return true
		})
		if cut.Through > 0 {
			l.Gaps = append(l.Gaps, cut)
		}
	}
	l.Records = nil
	decode(encode(found), func(r *Record) { l.Records = append(l.Records, *r) }) // a copy, which doesn't keep the file in memory
	return nil
}

// finish adds the gaps of all files, and leaves out those before the time that was asked for, or within another.
func (l *List) finish(q Query, missed []Gap) {
	all := append(l.Gaps, missed...)
	slices.SortFunc(all, func(a, b Gap) int {
		return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(b.Through, a.Through), cmp.Compare(b.Why, a.Why))
	})
	l.Gaps = nil
	for _, g := range all {
		within := len(l.Gaps) > 0 && g.Through <= l.Gaps[len(l.Gaps)-1].Through
		if !within && (g.UntilMS == 0 || g.UntilMS >= q.SinceMS) {
			l.Gaps = append(l.Gaps, g)
		}
	}
}
