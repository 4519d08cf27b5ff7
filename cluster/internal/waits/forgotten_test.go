package waits

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A renewal that was accepted beside the Cancel could commit first, and be taken back.
func TestP7_ARefusedRepeatDoesNotHideTheCancelOfAnInheritedWaiter(t *testing.T) {
	q, c := New(time.Second), acquireOf("k")
	inherited := q.adopt(c)
	if !q.mayCancel(inherited, 1, true) {
		t.Fatal("the waiter may not be cancelled")
	}

	repeat, _ := q.Attach(c)
	q.Detach(repeat, Refused)
	q.NoteGrant(inherited.cancel, 7, true)

	if q.Renewing([]*fsmpb.Renewal{{Name: "db", Token: 7}}) {
		t.Error("a renewal is accepted while the Cancel is under way")
	}
}

func TestP12_AGrantBesideARefusedRepeatIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(time.Second)
		repeat, _ := q.Attach(acquireOf("k"))

		q.NoteGrant(repeat.cancel, 7, true)
		q.Detach(repeat, Refused)

		wantCancelledAfterTheGrace(t, q)
	})
}

// The entry of an abandoned acquire commits just after the leader has found nothing to cancel.
func TestP12_AGrantAtTheEndOfTheGraceIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(time.Second)
		w, _ := q.Attach(acquireOf("k"))
		q.Detach(w, Unanswered)
		time.Sleep(q.grace)
		if up, _ := q.expired(); len(up) != 1 {
			t.Fatalf("%d graces have ended, want 1", len(up))
		}
		view := func(see func(*fsm.State)) {
			see(fsm.New())
			q.NoteGrant(w.cancel, 7, false)
		}

		q.cancelAcquire(context.Background(), Log{View: view}, w)

		wantCancelledAfterTheGrace(t, q)
	})
}

// During a disk stall, the entry of an abandoned repeat outlasts the grace. It commits before the Cancel, which then does nothing.
func TestP12_ACancelThatALateRepeatHasOvertakenIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := fsm.New()
		apply := func(c *fsmpb.Command) error {
			_, _, err := state.Apply(state.Index()+1, 1, c)
			return err
		}
		acquire := &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: acquireOf("k")}}
		lateRepeat := sync.OnceValue(func() error { return apply(acquire) })
		view := func(see func(*fsm.State)) { see(state) }
		propose := func(_ context.Context, c *fsmpb.Command) error { return errors.Join(lateRepeat(), apply(c)) }
		q := New(time.Second)
		w, _ := q.Attach(acquireOf("k"))
		if err := apply(acquire); err != nil {
			t.Fatal(err)
		}
		q.NoteGrant(w.cancel, state.Index(), false)
		q.Detach(w, Unanswered)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		q.CancelAbandoned(ctx, Log{view, propose})

		if l, _ := state.Lease("db"); l.HasHolders() || len(q.byKey) != 0 {
			t.Errorf("%d hold the lease and %d requests are remembered, want none", len(l.Holders), len(q.byKey))
		}
	})
}

func wantCancelledAfterTheGrace(t *testing.T, q *Waits) {
	t.Helper()
	time.Sleep(q.grace)
	if up, _ := q.expired(); len(up) != 1 || !q.mayCancel(up[0], 1, false) {
		t.Error("the grant is not cancelled, though nobody has got it")
	}
}
