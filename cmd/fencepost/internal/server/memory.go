package server

import (
	"errors"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"unicode"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
)

// limitMemory makes the garbage collector work harder when the process comes near a limit:
// GOMEMLIMIT if the user has set it, else that of --memory-limit, else 90 % of what the
// control group may use.
func limitMemory(flag string, cgroup int64) error {
	limit := cgroup / 10 * 9
	if flag != "" {
		var err error
		if limit, err = parseBytes(flag); err != nil {
			return exit.UsageError(err)
		}
	}
	if limit > 0 && os.Getenv("GOMEMLIMIT") == "" { // which Go has read
		debug.SetMemoryLimit(limit)
	}
	return nil
}

// parseBytes reads --memory-limit. It refuses a small number without a unit, which was meant as MiB or GiB.
func parseBytes(s string) (int64, error) {
	n, err := options.ParseSize(s)
	hasUnit := strings.ContainsFunc(s, unicode.IsLetter)
	if err != nil || n < 1 || n > math.MaxInt64/2 || n < 1<<20 && !hasUnit {
		return 0, errors.New("--memory-limit must be a size such as 512MiB or 2GiB")
	}
	return int64(n), nil
}

// cgroupLimit is the lowest memory limit of the process's control group (version 2) and
// those above it; 0: there is none.
func cgroupLimit() int64 {
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err != nil { // the library would read version 1, too
		return 0
	}
	limit, _ := memlimit.FromCgroup() // 0 if there is none, or it can't be read
	return int64(limit)
}

// memoryUse is how much memory live data takes, and how much it may take: three quarters of the
// limit, or 0 if there is none. The rest is for garbage: with less room, the collector would take
// all the time.
func memoryUse() (used, limit uint64) {
	most := debug.SetMemoryLimit(-1) // only asks
	if most == math.MaxInt64 {
		return 0, 0
	}
	alive := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(alive)
	return alive[0].Value.Uint64(), uint64(most) / 4 * 3
}
