package terraform

import (
	"errors"
	"fmt"
	"testing"

	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// There are more locks than a search looks at, and each gets its late duplicate at the next leader.
func TestAnIDLocksAnyNumberOfTimes(t *testing.T) {
	t.Parallel()
	first := newLeader(t, nil)
	next := newLeader(t, first.Cluster)
	bodyOf := func(n int) []byte { return fmt.Appendf(nil, `{"Created":"2026-01-02T03:04:05.%09dZ"}`, n) }
	lock := func(l *leader, n int) error {
		_, err := l.backend.Lock(t.Context(), l.caller, l.q, &wire.TerraformLock{ID: "script", Who: "w"}, bodyOf(n), 3_600_000)
		return err
	}
	for n := range locksSearched + 10 {
		first.must(lock(first, n))
		first.must(lock(next, n))
		if _, late := errors.AsType[*LockedError](lock(next, n/2)); late != (n > 0) {
			t.Fatalf("during lock %d, the duplicate of lock %d is refused: %v", n, n/2, late)
		}
		if r, err := next.backend.Unlock(t.Context(), next.caller, next.q, "script", bodyOf(n)); err != nil || !r.Value.Released {
			t.Fatalf("unlock %d: got %+v, %v", n, r.Value, err)
		}
	}
}

// The lock has lost the race for the lease once for each of its idempotency keys.
func TestP11_ALateCopyOfALockThatHadUsedUpItsKeys(t *testing.T) {
	t.Parallel()
	l := newLeader(t, nil)
	body := []byte(`{"Created":"2026-01-02T03:04:05Z"}`)
	lock := func() error {
		_, err := l.backend.Lock(t.Context(), l.caller, l.q, &wire.TerraformLock{ID: "A", Who: "w"}, body, 3_600_000)
		return err
	}
	l.lock("winner")
	for i := range lockKeys {
		lost := service.Acquire{Attempt: l.q.Attempt, Name: l.q.Name, AcquireRequest: wire.AcquireRequest{Holder: "w", TTLMS: 3_600_000, Slots: 1, Take: 1}}
		lost.Key = keyOf(lockPrefix(l.q.Name, "A", body), i)
		if _, err := l.backend.service.Acquire(t.Context(), l.caller, lost); codeOf(err) != wire.CodeLeaseHeld {
			t.Fatalf("acquire %d: got %v", i, err)
		}
	}
	_, err := l.backend.Unlock(t.Context(), l.caller, l.q, "winner", nil)
	l.must(err)

	l.must(lock())
	l.must(lock()) // a retry
	_, err = l.backend.Unlock(t.Context(), l.caller, l.q, "A", body)
	l.must(err)
	if _, refused := errors.AsType[*LockedError](lock()); !refused {
		t.Error("the late copy has got the lock")
	}
}

// A stored lock of 0.2.0 was granted under the first key of its body, even if the body has no time.
func TestALockWithoutATimeThatWasGrantedUnderItsBodysKey(t *testing.T) {
	t.Parallel()
	l := newLeader(t, nil)
	body := []byte(`{"ID":"script","Who":"w"}`)
	first := service.Acquire{Attempt: l.q.Attempt, Name: l.q.Name, AcquireRequest: wire.AcquireRequest{
		Holder: "w", TTLMS: 3_600_000, Slots: 1, Take: 1, Metadata: map[string]string{lockID: "script", lockOperation: ""},
	}}
	first.Key = keyOf(lockPrefix(l.q.Name, "script", body), 0)
	_, err := l.backend.service.Acquire(t.Context(), l.caller, first)
	l.must(err)
	for run := range 3 { // the first LOCK is a retry
		_, err := l.backend.Lock(t.Context(), l.caller, l.q, &wire.TerraformLock{ID: "script", Who: "w"}, body, 3_600_000)
		l.must(err)
		if r, err := l.backend.Unlock(t.Context(), l.caller, l.q, "script", body); err != nil || !r.Value.Released {
			t.Fatalf("unlock %d: got %+v, %v", run, r.Value, err)
		}
	}
}
