package fsm

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"runtime"
	"strconv"
	"testing"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// memoryPerPair is what the state needs for one lease with one key, and how much more it needs as
// long as it remembers the requests that made them.
func memoryPerPair(tb testing.TB, pairs int) (pair, requests uint64) {
	tb.Helper()
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	s, before := New(), heap()
	fill(tb, s, pairs)
	all := heap()
	for last := uint64(pairs); s.Counts().Requests > 0; last++ {
		mustApply(tb, s, last+60_000, advanceOf())
	}
	alone := heap()
	runtime.KeepAlive(s)
	return (alone - before) / uint64(pairs), (all - alone) / uint64(pairs)
}

// fill takes leases with a key each. The writes share entries, eight in each.
func fill(tb testing.TB, s *State, pairs int) {
	tb.Helper()
	apply := func(now uint64, c *fsmpb.Command) *fsmpb.Outcome {
		b, err := Encode(c) // what is kept of it is then what a node keeps
		if err != nil {
			tb.Fatal(err)
		}
		if c, err = Decode(b); err != nil {
			tb.Fatal(err)
		}
		return mustApply(tb, s, now, c)
	}
	const together = 8
	writes := &fsmpb.Writes{}
	for i := range pairs {
		now := uint64(i / 4)
		until := now + 45_000
		request := func(path string) *fsmpb.Request {
			sum := sha256.Sum256([]byte(path))
			return &fsmpb.Request{UntilMs: until, Path: path, Digest: sum[16:]}
		}
		name := fmt.Sprintf("job/%07d", i*7919%pairs) // in no order
		acquire := acquireOf(name, "worker-1", 3_600_000)
		id := request("POST /v1/leases/" + name + "/acquire")
		id.Key = wire.NewExpiringKey(until)
		acquire.GetAcquire().Request = id
		put := writeOf(apply(now, acquire).Token, putOf(name+"/state", "done")).GetWrite()
		put.Request = request("PUT /v1/kv/" + name + "/state")
		writes.Writes = append(writes.Writes, put)
		if len(writes.Writes) == together {
			writes.Key, writes.UntilMs = strconv.FormatUint(until, 36)+rand.Text(), until
			apply(now, &fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: writes}})
			writes = &fsmpb.Writes{}
		}
	}
	if c := s.Counts(); c.Held != pairs || c.Keys != pairs || c.Requests != pairs+pairs/together {
		tb.Fatalf("the state has %+v, want %d pairs", c, pairs)
	}
}

// TestMemoryOfALease: operators plan with the figures in docs/operations/performance.md. So few leases take more, because many
// of them are in the cache.
func TestMemoryOfALease(t *testing.T) {
	if pair, requests := memoryPerPair(t, 10_000); pair > 450 || requests > 350 {
		t.Errorf("a lease with a key takes %d bytes, and its requests %d", pair, requests)
	}
}

// BenchmarkMemory says how many bytes a lease with a key needs.
func BenchmarkMemory(b *testing.B) {
	for b.Loop() {
		pair, requests := memoryPerPair(b, 100_000)
		b.ReportMetric(float64(pair), "B/pair")
		b.ReportMetric(float64(requests), "B/requests")
	}
}
