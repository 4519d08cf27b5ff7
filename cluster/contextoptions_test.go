package cluster

import "testing"

func TestEveryDisconnectCheckCounts(t *testing.T) {
	const checks = 3
	for gone := range checks + 1 {
		check := func(i int) func() bool { return func() bool { return i == gone } }
		ctx := WithDisconnectCheck(WithDisconnectCheck(t.Context(), check(0)), check(1))
		o := AcquireOptions{Disconnected: check(2)}.withContextOptions(ctx)
		if got, want := o.Disconnected(), gone < checks; got != want {
			t.Errorf("check %d: got %t, want %t", gone, got, want)
		}
	}
}
