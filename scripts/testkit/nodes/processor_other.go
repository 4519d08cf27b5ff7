//go:build !linux

package nodes

import "time"

// ProcessorTime is known only on Linux, and is 0 elsewhere.
func ProcessorTime(int) time.Duration { return 0 }
