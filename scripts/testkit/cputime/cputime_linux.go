package cputime

import (
	"time"

	"golang.org/x/sys/unix"
)

// Of returns the processor time of all threads of a process, or 0 if it has ended.
func Of(pid int) time.Duration {
	clock := ^int32(pid)<<3 | 2 // as clock_getcpuclockid(3) makes it
	var used unix.Timespec
	if pid == 0 || unix.ClockGettime(clock, &used) != nil {
		return 0
	}
	return time.Duration(used.Nano())
}
