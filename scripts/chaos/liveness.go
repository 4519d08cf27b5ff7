package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"fencepost/scripts/check"
)

// briefFault: a fault that is meant to be shorter is not prolonged, so that some nodes come
// back in the middle of an election.
const briefFault = 300 * time.Millisecond

// liveness is the check that a connected, healthy majority commits within a bound, even
// while a fault lasts.
type liveness struct {
	faults *timeline
	acked  *acked
	bound  time.Duration
}

// outlast prolongs a fault until a new write commits, or for longer than the bound. So a heal
// never rescues a stalled majority before the check can fail. It reports whether the bound passed.
func (l *liveness) outlast(ctx context.Context) (stalled bool) {
	began := l.faults.now()
	for l.acked.newest.Load() <= began && l.faults.majorityAt(l.faults.now()) {
		if time.Duration(l.faults.now()-began) > l.bound+time.Second {
			return true
		}
		if sleep(ctx, 10*time.Millisecond) != nil {
			break
		}
	}
	return false
}

// judge looks at the time in which the load ran, and also returns the longest stall.
func (l *liveness) judge(h *check.History, hits []hit, loaded span) (v *check.Verdict, longest time.Duration) {
	v = &check.Verdict{Name: "a connected, healthy majority commits"}
	all := commits(h)
	var total, faulty time.Duration
	for _, part := range l.faults.majorities(loaded) {
		stall := longestStall(all, part)
		took := time.Duration(stall.to - stall.from)
		if took > l.bound {
			v.Find("no commit for %s, the bound is %s: %s", took.Round(time.Millisecond), l.bound, lastHit(hits, stall))
		}
		longest, total = max(longest, took), total+time.Duration(part.to-part.from)
		faulty += underFault(hits, part)
	}
	if total == 0 {
		v.Find("there never was such a majority")
	}
	v.Note = fmt.Sprintf("at least every %s (bound %s) for %s, of which %s under a fault",
		longest.Round(time.Millisecond), l.bound, total.Round(time.Second), faulty.Round(time.Second))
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
func longestStall(commits []int64, within span) (longest span) {
	first, _ := slices.BinarySearch(commits, within.from)
	end, _ := slices.BinarySearch(commits, within.to)
	last := within.from
	for _, at := range append(slices.Clip(commits[first:end]), within.to) {
		if at-last > longest.to-longest.from {
			longest = span{last, at}
		}
		last = at
	}
	return longest
}

// underFault is how much of a span the hits cover. They are sorted by their beginning.
func underFault(hits []hit, s span) (d time.Duration) {
	for _, h := range hits {
		if from, to := max(h.At, s.from), min(h.Healed, s.to); from < to {
			d, s.from = d+time.Duration(to-from), to
		}
	}
	return d
}

// lastHit tells a reader where to look for the cause of a stall.
func lastHit(hits []hit, stall span) string {
	at := time.Duration(stall.from).Round(time.Millisecond)
	for _, h := range slices.Backward(hits) {
		if h.At < (stall.from+stall.to)/2 {
			return fmt.Sprintf("%s into the run, after %q", at, h.What)
		}
	}
	return fmt.Sprintf("%s into the run, before any fault", at)
}
