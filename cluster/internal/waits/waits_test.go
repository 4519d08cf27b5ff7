package waits

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

func acquireOf(key string) *fsmpb.Acquire {
	return &fsmpb.Acquire{Name: "db", Holder: key, TtlMs: 60_000, WaitMs: 60_000, Request: &fsmpb.Request{Key: key, Path: "acquire db", Digest: []byte("db")}}
}

// While a Cancel of an attempt is under way, only a later attempt can claim the lease.
func TestP7_AClaimAndACancelExcludeEachOther(t *testing.T) {
	q, c := New(time.Second), acquireOf("k")
	w, _ := q.Attach(c)
	q.NoteGrant(w.cancel, 7, true)
	if !q.Detach(w, PassedOn) || !q.mayCancel(w, 1, false) {
		t.Fatal("nobody has claimed it, and it may not be cancelled")
	}
	if q.Claim(c, 1) {
		t.Error("claimed while it is being cancelled")
	}
	if again, _ := q.Attach(c); again != w || !q.Detach(w, PassedOn) {
		t.Fatal("the repetition needs no claim")
	}
	if !q.Claim(c, 2) || q.mayCancel(w, 2, false) {
		t.Error("the repetition can't claim it, or it may be cancelled all the same")
	}
}

// An attempt that began under an earlier term is answered in this one, with a lease that was granted in between.
func TestP7_AnAttemptFromAnEarlierTermCountsAsDelivery(t *testing.T) {
	q, c := New(time.Second), acquireOf("k")
	w, _ := q.Attach(c)
	q.Reset()
	q.NoteGrant(w.cancel, 7, true)
	noted := q.byKey[w.key]

	whileAttached := q.mayCancel(noted, 2, false)
	q.Detach(w, Answered)

	if whileAttached || q.mayCancel(noted, 2, false) {
		t.Error("the lease may be cancelled, though an attempt is answered with it")
	}
	if len(q.byKey) != 0 || len(q.byToken) != 0 {
		t.Errorf("%d requests and %d tokens are remembered, want none", len(q.byKey), len(q.byToken))
	}
}

// Another leader may have delivered the lease since.
func TestP7_AGrantOfAnEarlierTermIsNotCancelled(t *testing.T) {
	q, c := New(time.Second), acquireOf("k")
	w, _ := q.Attach(c)
	q.NoteGrant(w.cancel, 7, false)
	q.Reset()
	q.Detach(w, Unanswered)

	if q.mayCancel(w, 1, false) {
		t.Error("the lease may be cancelled")
	}
}

func TestP7_ARenewalAndACancelExcludeEachOther(t *testing.T) {
	renewal := []*fsmpb.Renewal{{Name: "db", Token: 7}}
	abandoned := func() (*Waits, *Wait) {
		q := New(time.Second)
		w, _ := q.Attach(acquireOf("k"))
		q.NoteGrant(w.cancel, 7, false)
		q.Detach(w, Unanswered)
		return q, w
	}

	if q, w := abandoned(); !q.Renewing(renewal) || q.mayCancel(w, 1, false) {
		t.Error("the renewal came first, and did not win")
	}
	if q, w := abandoned(); !q.mayCancel(w, 1, false) || q.Renewing(renewal) {
		t.Error("the cancel came first, and did not win")
	}
}

// A new leader cancels the waiters whose clients don't come back, and then forgets them.
func TestInheritedWaitersAreCancelledAndForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex // guards state
		state := fsm.New()
		view := func(see func(*fsm.State)) {
			mu.Lock()
			defer mu.Unlock()
			see(state)
		}
		propose := func(_ context.Context, c *fsmpb.Command) (err error) {
			view(func(s *fsm.State) { _, _, err = s.Apply(s.Index()+1, 1, c) })
			return err
		}
		for _, key := range []string{"holder", "dead", "alive"} {
			if err := propose(t.Context(), &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: acquireOf(key)}}); err != nil {
				t.Fatal(err)
			}
		}
		q := New(time.Second)
		q.Attach(acquireOf("alive"))
		ctx, cancel := context.WithTimeout(t.Context(), 2*NewLeaderGrace)
		defer cancel()
		q.CancelAbandoned(ctx, Log{view, propose})
		if ws := state.Waiters("db", 3); len(ws) != 1 || ws[0].Acquire.Holder != "alive" || len(q.byKey) != 1 {
			t.Errorf("%v wait and %d requests are remembered, want only the one that came back", ws, len(q.byKey))
		}
	})
}
