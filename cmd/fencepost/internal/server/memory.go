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
// that is set, or else --memory-limit, or else 90 % of usableBytes, which is 0 if it is unknown.
func limitMemory(flagValue string, usableBytes uint64) error {
	limit := int64(usableBytes / 10 * 9)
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

// usableMemory returns how many bytes the process can use: the limit of its control group or, without one, the
// machine's memory. It returns 0 if neither is known.
func usableMemory(fromCgroup, fromMachine memlimit.Provider) uint64 {
	usable, _ := memlimit.ApplyFallback(fromCgroup, fromMachine)()
	if machine, err := fromMachine(); err == nil { // a control group's limit may be more than the machine has
		return min(usable, machine)
	}
	return usable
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
