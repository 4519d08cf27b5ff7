package server

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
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

func TestTheDefaultMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	t.Setenv("GOMEMLIMIT", "")
	fails := func(err error) memlimit.Provider { return func() (uint64, error) { return 0, err } }
	small, large := memlimit.Limit(10<<30), memlimit.Limit(20<<30)
	for name, c := range map[string]struct {
		cgroup, machine memlimit.Provider
		want            int64
	}{
		"a group's limit":          {small, large, 9 << 30},
		"a limit above the memory": {large, small, 9 << 30},
		"a group without a limit":  {fails(memlimit.ErrNoLimit), large, 18 << 30},
		"no group":                 {fails(memlimit.ErrNoCgroup), large, 18 << 30},
		"macOS":                    {fails(memlimit.ErrCgroupsNotSupported), large, 18 << 30},
		"an unknown machine":       {small, fails(memlimit.ErrNoLimit), 9 << 30},
		"nothing is known":         {fails(memlimit.ErrNoCgroup), fails(memlimit.ErrNoLimit), math.MaxInt64},
	} {
		debug.SetMemoryLimit(math.MaxInt64)
		err := limitMemory("", usableMemory(c.cgroup, c.machine))
		if got := debug.SetMemoryLimit(-1); err != nil || got != c.want {
			t.Errorf("%s: limit %d, error %v; want %d", name, got, err, c.want)
		}
	}
}
