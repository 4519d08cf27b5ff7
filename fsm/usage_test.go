package fsm

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

func TestMayDeleteValues(t *testing.T) {
	s := New()
	token := mustApply(t, s, 0, acquireOf("owner", "h", 60_000)).Token
	for _, step := range []struct {
		op           *fsmpb.WriteOp
		owner, other bool
	}{
		{putOf("k", "first"), true, false},
		{putOf("k", "second"), true, false},
		{&fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_MOVE, Key: "k", Open: true}, true, true},
		{&fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: "k"}, false, false},
	} {
		mustApply(t, s, 0, writeOf(token, step.op))
		for _, s := range []*State{s, throughSnapshot(t, s)} {
			if owner, other := s.MayDeleteValues("owner"), s.MayDeleteValues("other"); owner != step.owner || other != step.other {
				t.Errorf("after %v: got %v and %v, want %v and %v", step.op, owner, other, step.owner, step.other)
			}
		}
	}
}

// A restore is admitted by this estimate, so it must not be too low for any size of value.
func TestKeyMemoryBytesCoversTheHeap(t *testing.T) {
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	for _, size := range []int{-1, 8, 260, 513, 32<<10 + 1, 500_000} { // -1: deleted
		value := make([]byte, max(size, 0))
		g, estimate := newStaging("id", 1<<50, 1, 1), uint64(0)
		g.keys = table.New(1, packKey, readKey) // the cache does not grow with the backup
		before := heap()
		for i := 0; estimate < 4<<20; i++ {
			k := &fsmpb.KeyRecord{Key: fmt.Sprintf("job/%07d/state", i), Lease: fmt.Sprint("job/", i%10), Watermark: 1 << 50}
			if size >= 0 {
				k.Present, k.Value, k.Version, k.Token = true, slices.Clone(value), 1<<50, 1<<50
			}
			estimate += KeyMemoryBytes(k)
			g.put(keyFromProto(k))
		}
		if got := heap() - before; got > estimate+estimate/16 || got < estimate/2 {
			t.Errorf("values of %d bytes take %d bytes, and the estimate is %d", size, got, estimate)
		}
		runtime.KeepAlive(g)
		runtime.KeepAlive(value)
	}
}
