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

// Why is the reason why records are missing from an answer.
type Why uint8

// These numbers are stored on disk.
const (
	NotRecorded Why = 1 // this node did not record them, or has lost them; another node may have them
	Dropped     Why = 2 // they were dropped to make room for newer ones
	Limited     Why = 3 // they exceed the query's Limit
)

// A Gap is a range of log entries whose records may be missing: those after the index After, up to and including
// Through. FromMS and UntilMS are the times of these two bounds in Unix milliseconds, or 0 if they are unknown.
type Gap struct {
	Why     Why    `json:"why"`
	After   uint64 `json:"after"`
	Through uint64 `json:"through"`
	FromMS  int64  `json:"from_ms"`
	UntilMS int64  `json:"until_ms"`
}

// A Query asks for the tenures and refusals of Name, which names a lease or a key. If Name is empty, it asks for the
// refusals of all leases and keys that begin with Prefix.
type Query struct {
	Name, Prefix string
	SinceMS      int64 // records that ended before this time are left out
	Limit        int   // the maximum number of tenures, and also of refusals
}

// A List holds records, oldest first by their last log entry, and the gaps among them.
type List struct {
	Records []Record
	Gaps    []Gap
}

// An Answer is the result of a Query, as far as this node knows.
type Answer struct{ Tenures, Refusals List }

// Read answers a query. It fails only if ctx is done while it waits for access to the files.
//
// It reads the one file that has the lease's tenures, and then all files of refusals. In a Record, Index and AtMS are
// the entry and the time of the refusal, or of the tenure's end. In a refusal, Lease is the writer's lease ("" if
// unknown), Key the key that was to be written, and KeyLease the lease that owned that key.
func (s *Store) Read(ctx context.Context, q Query) (a Answer, err error) {
	holders := map[uint64]string{} // the holder of each known token of the lease q.Name
	if q.Name != "" {
		ours := func(r *Record) bool { // selects the lease's tenures, and fills holders on the way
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
	// missed has the gaps that affect all files, and restores the entries that restored a backup.
	missed, restores := slices.Clone(s.missed), slices.Clone(s.restores)
	if !s.open { // no history is kept, so everything is missing
		missed = []Gap{{Why: NotRecorded, Through: math.MaxUint64}}
	}
	s.mu.Unlock()
	unknown := unknownWriters{holderGaps: slices.Concat(a.Tenures.Gaps, missed)}
	// concerns reports whether a record belongs in the answer. The record is a refusal, or a marker for dropped
	// refusals, whose Key is the common prefix of their keys.
	concerns := func(r *Record) bool {
		if q.Name == "" {
			// A marker matches if its dropped keys may begin with Prefix. Any record matches if its key or one of its
			// two leases does.
			return r.isMarker() && strings.HasPrefix(q.Prefix, r.Key) ||
				strings.HasPrefix(r.Key, q.Prefix) || strings.HasPrefix(r.Lease, q.Prefix) || strings.HasPrefix(r.KeyLease, q.Prefix)
		}
		// If the refused token is one of this lease's, fill in the writer. The token must be older than the refusal: a
		// greater one had not been issued yet, and matches only by chance.
		if holder, ok := holders[r.Token]; ok && r.Token < r.Index {
			if cmp.Or(r.Lease, r.KeyLease) != q.Name {
				r.CurrentHolder, r.CurrentToken = "", 0 // they were recorded for another lease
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
		// A refusal whose writer is unknown may still belong to this lease.
		if !r.isMarker() && r.Lease == "" && r.tokenMayBeIssued() && !r.endedBefore(q.SinceMS) {
			unknown.note(r)
		}
		return false
	}
	for i := tenureFiles; i < allFiles; i++ { // the files of refusals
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

// unknownWriters turns refusals whose writer is unknown into gaps. If the refused token falls into a gap among the
// tenures of the queried lease, the refusal may belong to that lease, and the answer has to say that it may be incomplete.
type unknownWriters struct {
	holderGaps []Gap // the gaps among the lease's tenures
	gaps       []Gap // the resulting gaps among the refusals, at most one for each Why
}

// note adds or widens a gap to cover the refusal r, if r's token falls into one of holderGaps.
func (u *unknownWriters) note(r *Record) {
	cause := slices.IndexFunc(u.holderGaps, func(g Gap) bool { return g.Why != Limited && g.After < r.Token && r.Token <= g.Through })
	if cause < 0 {
		return
	}
	// A gap that covers only r's entry.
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

// endAtRestore corrects the end of a tenure that a restore has ended. A restore ends all tenures, but the state machine
// reports each end only later, with the reason RESTORED. So this applies to tenures with that reason, and to open ones.
func (r *Record) endAtRestore(restores []restore, missed []Gap) {
	if !r.isOpen() && r.Reason != fsmpb.Reason_REASON_RESTORED {
		return
	}
	r.AtMS = 0
	i := slices.IndexFunc(restores, func(x restore) bool { return x.Index > r.Token })
	// The tenure ends at the first restore after its grant (a token is the index of its grant). But if there is no such
	// restore, or a gap lies between the grant and the restore, the end time stays unknown.
	if i >= 0 && !slices.ContainsFunc(missed, func(g Gap) bool { return g.Through > r.Token && g.After < restores[i].Index }) {
		r.Reason, r.Index, r.AtMS = fsmpb.Reason_REASON_RESTORED, restores[i].Index, restores[i].AtMS
	}
}

// scan adds to l the wanted records of one file and its buffer, and the gaps that the file's markers stand for. It then
// cuts l to the query's time and limit. The limit drops the oldest records first, but never an open tenure.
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
	// If the file can't be read, everything that was written to it is a gap.
	if written := s.files[file].through; err != nil && written > 0 {
		l.Gaps = append(l.Gaps, Gap{Why: NotRecorded, Through: written, UntilMS: seenMS})
	}
	found := l.Records
	decode(append(data, buffer...), func(r *Record) {
		gap := Gap{Why: Dropped, Through: r.Index, UntilMS: r.AtMS}
		switch {
		case r.kind == kindLost: // a marker: records of any lease were lost through damage
			gap.Why = NotRecorded
			fallthrough
		case r.kind == kindEvicted: // a marker: records of any lease were dropped for lack of space
			l.Gaps = append(l.Gaps, gap)
		case !wanted(r): // skip it
		case r.kind == kindTrimmed: // a marker: older records of a wanted lease or key were dropped
			l.Gaps = append(l.Gaps, gap)
		default:
			found = append(found, *r)
		}
	})
	// merge combines each grant with the end of its tenure, drops duplicates, and sorts the records, oldest first.
	found = slices.DeleteFunc(merge(found), func(r Record) bool { return r.endedBefore(q.SinceMS) })
	if extra := len(found) - q.Limit; extra > 0 {
		// Drop the first extra records, except open tenures. The gap cut reaches to the last one that is dropped.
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
	// Copy the records, so that their strings don't keep the whole file in memory.
	l.Records = nil
	decode(encode(found), func(r *Record) { l.Records = append(l.Records, *r) })
	return nil
}

// finish adds the gaps that affect all files (missed), and sorts the gaps. It drops those that ended before q.SinceMS,
// or lie within another gap.
func (l *List) finish(q Query, missed []Gap) {
	all := append(l.Gaps, missed...)
	// Sort by start. Among gaps with the same start, the longest comes first, so that the others lie within it.
	slices.SortFunc(all, func(a, b Gap) int {
		return cmp.Or(cmp.Compare(a.After, b.After), cmp.Compare(b.Through, a.Through), cmp.Compare(b.Why, a.Why))
	})
	l.Gaps = nil
	for _, g := range all {
		within := len(l.Gaps) > 0 && g.Through <= l.Gaps[len(l.Gaps)-1].Through
		endedTooEarly := g.UntilMS != 0 && g.UntilMS < q.SinceMS
		if !within && !endedTooEarly {
			l.Gaps = append(l.Gaps, g)
		}
	}
}
