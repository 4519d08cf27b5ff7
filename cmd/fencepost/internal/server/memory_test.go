package server

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
)

func TestMemoryLimit(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(before)
	for _, c := range []struct {
		gomemlimit string
		read       int64 // what Go made of it when the process started
		flag       string
		want       int64 // 0: refused
	}{
		{"", math.MaxInt64, "512MiB", 512 << 20},
		{"", math.MaxInt64, "3GiB", 3 << 30},
		{"", math.MaxInt64, "700000000B", 700_000_000},
		{"", math.MaxInt64, "512MB", 512_000_000},
		{"", math.MaxInt64, "1.5 Gi", 3 << 29},
		{"", math.MaxInt64, "700000000", 700_000_000},
		{"1GiB", 1 << 30, "512MiB", 1 << 30},
		{"off", math.MaxInt64, "512MiB", math.MaxInt64},
		{"", math.MaxInt64, "512", 0}, {"", math.MaxInt64, "-1MiB", 0}, {"", math.MaxInt64, "0B", 0}, {"", math.MaxInt64, "9000000TiB", 0}, {"", math.MaxInt64, "MiB", 0},
	} {
		t.Setenv("GOMEMLIMIT", c.gomemlimit)
		debug.SetMemoryLimit(c.read)
		err := limitMemory(c.flag, 1<<40)
		if got := debug.SetMemoryLimit(-1); (err != nil) != (c.want == 0) || err == nil && got != c.want {
			t.Errorf("GOMEMLIMIT=%s --memory-limit=%s: limit %d, error %v; want %d", c.gomemlimit, c.flag, got, err, c.want)
		}
	}
}

func TestMemoryUse(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(before)
	held := make([]byte, 50<<20)
	runtime.GC()
	for memory, want := range map[int64]uint64{60 << 20: 45 << 20, 1 << 40: 3 << 38, math.MaxInt64: 0} {
		debug.SetMemoryLimit(memory)
		if used, limit := memoryUse(); limit != want || limit > 0 && (used < 50<<20 || used > 100<<20) {
			t.Errorf("with %d bytes of memory, %d of %d are in use, want 50 MiB of %d", memory, used, limit, want)
		}
	}
	runtime.KeepAlive(held)
}

func TestMemoryLimitOfTheControlGroup(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	t.Setenv("GOMEMLIMIT", "")
	for cgroup, want := range map[int64]int64{0: math.MaxInt64, 10 << 30: 9 << 30} {
		debug.SetMemoryLimit(math.MaxInt64)
		err := limitMemory("", cgroup)
		if got := debug.SetMemoryLimit(-1); err != nil || got != want {
			t.Errorf("in a group of %d bytes: limit %d, error %v; want %d", cgroup, got, err, want)
		}
	}
}
