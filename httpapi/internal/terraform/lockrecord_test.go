package terraform

import (
	"errors"
	"fmt"
	"testing"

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
