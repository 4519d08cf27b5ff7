package fsm

import (
	"errors"
	"fmt"
	"testing"

	"fencepost/fsm/fsmpb"
)

// P1: a jump leads to 2^22 for each second, above what is known and what the operator
// says, and to no number that leaves no room.
func TestP1_JumpPassesWhatWasIssued(t *testing.T) {
	for _, c := range []struct {
		index uint64
		jump  Jump
		want  uint64 // 0: refused
	}{
		{100, Jump{}, 1 << 32}, // no clock
		{100, Jump{BackupIndex: 200}, 1<<32 + 200},
		{1 << 40, Jump{BackupIndex: 200}, 1<<40 + 1},
		{100, Jump{SinceMS: 200_000_000_000}, 200_000_000 << 22},
		{100, Jump{SinceMS: 200_000_000_000, BackupIndex: 200_000_000<<22 - 1}, 200_000_000 << 22},
		{100, Jump{SinceMS: 200_000_000_000, BackupIndex: 200_000_000 << 22}, 200_000_000<<22 + 1<<32},
		{100, Jump{SinceMS: 2000_001}, 2000<<22 + 1<<22/1000},
		{1 << 50, Jump{SinceMS: 200_000_000_000}, 1<<50 + 1},
		{100, Jump{Above: 1 << 40}, 1 << 40},
		{100, Jump{Above: maxAbove, Confirmed: true}, maxAbove},
		{100, Jump{Above: maxAbove + 1, Confirmed: true}, 0},
		{maxAbove, Jump{Above: maxAbove}, maxAbove + 1},
		{maxAbove, Jump{BackupIndex: maxAbove}, maxAbove + 1<<32},
		{100, Jump{Above: 1<<64 - 1}, 0},
		{maxJump, Jump{}, 0},
		{MaxToken, Jump{}, 0},
		{100, Jump{BackupIndex: maxJump}, 0},
		{100, Jump{BackupIndex: 1<<64 - 1}, 0},
		{100, Jump{SinceMS: 1<<64 - 1}, 0},
		{100, Jump{SinceMS: 1 << 31 * 1000, Confirmed: true}, 0}, // in 2088
	} {
		s := New()
		mustApply(t, s, 0, acquireOf("db", "h", 1000))
		s.base, s.index = c.index-1, c.index
		digest := s.Digest()
		err := s.Jump(c.jump)
		if c.want == 0 {
			if !errors.Is(err, ErrJumpTooFar) && !errors.Is(err, ErrClockWrong) || s.Digest() != digest {
				t.Errorf("%d, %+v: error %v; changed: %v", c.index, c.jump, err, s.Digest() != digest)
			}
			continue
		}
		if err != nil || s.Index() != c.want || s.Floor() != c.want || s.RestoreFloor() != c.want || s.PublicIndex(2) != c.want+1 {
			t.Errorf("%d, %+v: to %d, next %d, error %v, want %d", c.index, c.jump, s.Index(), s.PublicIndex(2), err, c.want)
		}
	}
	if got := SinceJumpEpochMS(1_800_000_000_005); got != 222_163_200_005 || SinceJumpEpochMS(oldestClockUnix*1000-1) != 0 {
		t.Errorf("the 15th of January 2027 is %d", got)
	}
}

// P1: of two clusters that are restored from one backup, the later has the greater
// tokens, however often the earlier one was restored.
func TestP1_WhoIsRestoredLaterHasTheGreaterTokens(t *testing.T) {
	x, y := uint64(1000), uint64(1000)
	now := SinceJumpEpochMS(1_800_000_000_000)
	jump := func(index, backup uint64) uint64 {
		t.Helper()
		to, err := Jump{SinceMS: now, BackupIndex: backup}.To(index)
		if err != nil || to <= index {
			t.Fatalf("from %d to %d: %v", index, to, err)
		}
		return to
	}
	for round := range 1000 {
		x = jump(x+3, 900) + 500 // and goes on for a little
		if round%2 == 0 {
			now++
		}
		if round%100 == 0 { // of a backup that it took itself, or recovered
			x = jump(x+3, x)
			now++
		}
	}
	now += 10
	if y = jump(y, 900); y <= x {
		t.Errorf("restored later, and its tokens begin at %d; the other one has had %d", y, x)
	}
}

// P1: neither a mistyped number nor a wrong clock uses up the tokens without a question,
// and whatever is accepted leaves enough for all restores and recoveries to come.
func TestP1_NoJumpUsesUpTheTokens(t *testing.T) {
	for _, j := range []Jump{{Above: 1<<52 + 1}, {Above: maxAbove}, {SinceMS: 50 * 365 * 86400 * 1000}} {
		if _, err := j.To(100); !errors.Is(err, ErrJumpUnconfirmed) {
			t.Errorf("%+v without a confirmation: %v", j, err)
		}
	}
	index := uint64(100)
	for range 10_000 {
		to, err := Jump{Above: maxAbove, BackupIndex: index, Confirmed: true}.To(index)
		if err != nil || to <= index {
			t.Fatalf("from %d to %d: %v", index, to, err)
		}
		index = to
	}
	if years := (MaxToken - index) / (10_000 * 86400 * 365); years < 500 {
		t.Errorf("after 10,000 restores there is room for %d years", years)
	}
}

// P1, P3, P5: what a token from before a jump still does: nothing; and who gets
// its name: nobody before its time and grace are over.
func TestP5_TokensFromBeforeAJump(t *testing.T) {
	s := New()
	plain := mustApply(t, s, 0, acquireOf("plain", "h", 1000)).Token
	graced := acquireOf("graced", "h", 1000)
	graced.GetAcquire().GraceMs = 500
	mustApply(t, s, 0, graced)
	ended := mustApply(t, s, 0, acquireOf("ended", "h", 1000)).Token
	mustApply(t, s, 0, releaseOf("ended", ended))
	waits := waitFor("plain", "k", 1, 1)
	waits.GetAcquire().WaitMs = 5000
	mustApply(t, s, 0, waits)
	mustApply(t, s, 0, writeOf(plain, putOf("x", "1")))
	if err := s.Jump(Jump{}); err != nil {
		t.Fatal(err)
	}
	s = throughSnapshot(t, s)
	if at, ok := s.NextExpiryMS(); !ok || at > 0 {
		t.Errorf("the next Advance is due at %d, want at once: somebody waits whose wait is over", at)
	}
	events := applyEvents(t, s, 0, advanceOf())
	if len(events) != 1 || events[0].Decided == nil || events[0].Decided.Outcome.Code != fsmpb.Code_CODE_CANCELLED {
		t.Errorf("of the wait: %s", eventsText(events))
	}

	for name, token := range map[string]uint64{"plain": plain, "ended": ended, "never seen here": 7} {
		o := mustApply(t, s, 10, &fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: &fsmpb.Renew{Renewals: []*fsmpb.Renewal{{Name: name, Token: token}}}}})
		if r := o.Renewals[0]; r.Code != fsmpb.Code_CODE_LEASE_LOST || r.Reason != fsmpb.Reason_REASON_RESTORED {
			t.Errorf("renew %s: %v %v", name, r.Code, r.Reason)
		}
		if o := mustApply(t, s, 10, releaseOf(name, token)); o.Code != fsmpb.Code_CODE_OK || o.Released {
			t.Errorf("release %s: %v", name, o)
		}
		for _, key := range []string{"x", "a key without a record"} {
			if o := mustApply(t, s, 10, writeOf(token, putOf(key, "old"))); o.Code != fsmpb.Code_CODE_STALE_TOKEN {
				t.Errorf("write of %s: %v", key, o)
			}
		}
	}
	if o := mustApply(t, s, 20, acquireOf("ended", "i", 1000)); o.Token <= s.RestoreFloor() || o.PreviousToken != 0 {
		t.Errorf("acquire of a free name: %v, floor %d", o, s.RestoreFloor())
	}
	if l, ok := s.Lease("plain"); !ok || l.HasHolders() || l.GraceUntilMS != 1000 {
		t.Errorf("a lease from before is shown as %+v", l)
	}
	for _, c := range []struct {
		now  uint64
		name string
		want fsmpb.Code
	}{
		{999, "plain", fsmpb.Code_CODE_LEASE_HELD},
		{1000, "plain", fsmpb.Code_CODE_OK},
		{1499, "graced", fsmpb.Code_CODE_LEASE_HELD},
		{1500, "graced", fsmpb.Code_CODE_OK},
	} {
		o := mustApply(t, s, c.now, acquireOf(c.name, "i", 1000))
		if o.Code != c.want || c.want == fsmpb.Code_CODE_LEASE_HELD && (o.GraceMs != 1 || o.Holder != "" || o.Token != 0) {
			t.Errorf("acquire of %s at %d: %v", c.name, c.now, o)
		}
	}
}

// P12: more waits from before a jump than one Advance ends, with new ones beside
// them: they end in the order of their tickets, and then the new ones are granted.
func TestP12_WaitsFromBeforeAJump(t *testing.T) {
	s := New()
	hold := acquireOf("a", "h", 1000)
	mustApply(t, s, 0, hold)
	for i := range maxAdvance + 5 {
		c := waitFor(fmt.Sprint("a", i%3)[:1+i%2], fmt.Sprint("old", i), 1, 1)
		c.GetAcquire().WaitMs = 100_000
		mustApply(t, s, 0, c)
	}
	if err := s.Jump(Jump{}); err != nil {
		t.Fatal(err)
	}
	fresh := waitFor("a", "new", 1, 1)
	fresh.GetAcquire().WaitMs = 100_000
	mustApply(t, s, 0, fresh) // drops the others of its name itself
	dropped := 0
	for range 3 {
		last := uint64(0)
		for _, e := range applyEvents(t, s, 0, advanceOf()) {
			if e.Kind == EventDequeued {
				if e.Ticket <= last || e.Reason != fsmpb.Reason_REASON_RESTORED {
					t.Fatalf("ticket %d ended after %d, %v", e.Ticket, last, e.Reason)
				}
				last, dropped = e.Ticket, dropped+1
			}
		}
	}
	if c := s.Counts(); c.Waiters != 1 || dropped == 0 {
		t.Fatalf("%d waiters are left, %d dropped", c.Waiters, dropped)
	}
	events := applyEvents(t, s, 1000, advanceOf())
	if e := events[0]; e.Kind != EventExpired || e.Reason != fsmpb.Reason_REASON_RESTORED || events[len(events)-1].Holder != "new" {
		t.Errorf("when the old holder's time is over: %s", eventsText(events))
	}
}
