//go:build !linux

package cputime

import "time"

// Of returns 0, because the processor time is read only on Linux.
func Of(int) time.Duration { return 0 }
