//go:build linux

package judge

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// BriefFault: a fault that is meant to be shorter is not prolonged, so that some nodes come
// back in the middle of an election.
const BriefFault = 300 * time.Millisecond

// Liveness is the check that a connected, healthy majority commits within a bound, even
// while a fault lasts.
type Liveness struct {
	Faults *testbed.Timeline
	Acked  *load.Acked
	Bound  time.Duration
}

// Outlast prolongs a fault until a new write commits, or for longer than the bound. So a heal
// never rescues a stalled majority before the check can fail. It reports whether the bound passed.
func (l *Liveness) Outlast(ctx context.Context) (stalled bool) {
	began := l.Faults.Now()
	for l.Acked.Newest.Load() <= began && l.Faults.MajorityAt(l.Faults.Now()) {
		if time.Duration(l.Faults.Now()-began) > l.Bound+time.Second {
			return true
		}
		if testbed.Sleep(ctx, 10*time.Millisecond) != nil {
			break
		}
	}
	return false
}

// Judge looks at the time in which the load ran, and also returns the longest stall.
func (l *Liveness) Judge(h *check.History, hits []Hit, loaded testbed.Span) (v *check.Verdict, longest time.Duration) {
	v = &check.Verdict{Name: "a connected, healthy majority commits"}
	all := commits(h)
	var total, faulty time.Duration
	for _, part := range l.Faults.Majorities(loaded) {
		stall := longestStall(all, part)
		took := time.Duration(stall.To - stall.From)
		if took > l.Bound {
			v.Find("no commit for %s, the bound is %s: %s", took.Round(time.Millisecond), l.Bound, lastHit(hits, stall))
		}
		longest, total = max(longest, took), total+time.Duration(part.To-part.From)
		faulty += underFault(hits, part)
	}
	if total == 0 {
		v.Find("there never was such a majority")
	}
	v.Note = fmt.Sprintf("at least every %s (bound %s) for %s, of which %s under a fault",
		longest.Round(time.Millisecond), l.Bound, total.Round(time.Second), faulty.Round(time.Second))
	return v, longest
}

// commits are the instants, in order, at which a write was acknowledged with a higher index
// than any before. An answer that is repeated from memory proves no commit.
func commits(h *check.History) (at []int64) {
	acks := slices.DeleteFunc(slices.Clone(h.Exchanges), func(x *check.Exchange) bool {
		return x.Method == http.MethodGet || x.Status != http.StatusOK
	})
	slices.SortFunc(acks, func(a, b *check.Exchange) int { return cmp.Compare(a.End, b.End) })
	highest := uint64(0)
	for _, x := range acks {
		if x.Index > highest {
			at, highest = append(at, x.End), x.Index
		}
	}
	return at
}

// longestStall is the longest part of a span without a commit.
func longestStall(commits []int64, within testbed.Span) (longest testbed.Span) {
	first, _ := slices.BinarySearch(commits, within.From)
	end, _ := slices.BinarySearch(commits, within.To)
	last := within.From
	for _, at := range append(slices.Clip(commits[first:end]), within.To) {
		if at-last > longest.To-longest.From {
			longest = testbed.Span{From: last, To: at}
		}
		last = at
	}
	return longest
}

// underFault is how much of a span the hits cover. They are sorted by their beginning.
func underFault(hits []Hit, s testbed.Span) (d time.Duration) {
	for _, h := range hits {
		if from, to := max(h.At, s.From), min(h.Healed, s.To); from < to {
			d, s.From = d+time.Duration(to-from), to
		}
	}
	return d
}

// lastHit tells a reader where to look for the cause of a stall.
func lastHit(hits []Hit, stall testbed.Span) string {
	at := time.Duration(stall.From).Round(time.Millisecond)
	for _, h := range slices.Backward(hits) {
		if h.At < (stall.From+stall.To)/2 {
			return fmt.Sprintf("%s into the run, after %q", at, h.What)
		}
	}
	return fmt.Sprintf("%s into the run, before any fault", at)
}
