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

// limitMemory sets Go's soft memory limit, near which the garbage collector works harder. The limit is GOMEMLIMIT if
// that is set, or else --memory-limit, or else 90 % of the control group's limit. cgroupBytes is 0 if there is none.
func limitMemory(flagValue string, cgroupBytes int64) error {
	limit := cgroupBytes / 10 * 9
	if flagValue != "" {
		var err error
		if limit, err = parseBytes(flagValue); err != nil {
			return exit.UsageError(err)
		}
	}
	if limit > 0 && os.Getenv("GOMEMLIMIT") == "" { // Go applies GOMEMLIMIT itself
		debug.SetMemoryLimit(limit)
	}
	return nil
}

// parseBytes parses the value of --memory-limit. It refuses a number below 1 MiB without a unit, because the user
// probably meant MiB or GiB.
func parseBytes(s string) (int64, error) {
	n, err := options.ParseSize(s)
	hasUnit := strings.ContainsFunc(s, unicode.IsLetter)
	outOfRange := n < 1 || n > math.MaxInt64/2
	unitForgotten := n < 1<<20 && !hasUnit
	if err != nil || outOfRange || unitForgotten {
		return 0, errors.New("--memory-limit must be a size such as 512MiB or 2GiB")
	}
	return int64(n), nil
}

// cgroupLimit returns the lowest memory limit of the process's control group and its ancestors, or 0 if there is none.
// It considers only version 2 of control groups.
func cgroupLimit() int64 {
	// This file exists only in version 2. Without the check, the library memlimit would also read version 1.
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err != nil {
		return 0
	}
	limit, _ := memlimit.FromCgroup() // 0 if there is none, or it can't be read
	return int64(limit)
}

// memoryUse returns the size of the live heap, and how large it may grow: three quarters of the memory limit. Both
// are 0 without a limit. The last quarter is left for garbage, or the collector would run constantly.
func memoryUse() (used, limit uint64) {
	const onlyRead, unlimited = -1, math.MaxInt64
	memoryLimit := debug.SetMemoryLimit(onlyRead)
	if memoryLimit == unlimited {
		return 0, 0
	}
	alive := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(alive)
	return alive[0].Value.Uint64(), uint64(memoryLimit) / 4 * 3
}
