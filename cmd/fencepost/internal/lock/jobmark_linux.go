package lock

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A jobMark is a random number by which the watcher recognizes a job's processes after their parents have died. Zero
// means that the job has no mark.
//
// The processes carry the mark as their soft limit on file locks (ulimit -x), which Linux has not enforced since
// 2.4.25. Only descendants inherit a limit, and everybody may read it. An environment variable would not do: at, tmux
// and batch systems copy it to processes that are not the job's.
type jobMark uint64

// markChildren sets a new mark on this process, calls start, and restores the earlier limit. The processes that start
// creates inherit the mark, which markChildren returns. If it can't set a mark, it still calls start, and returns 0.
func markChildren(start func()) jobMark {
	const lowest = 1 << 62 // the lowest mark, far above any real limit
	var before unix.Rlimit
	err := unix.Prlimit(0, unix.RLIMIT_LOCKS, nil, &before)
	marked := unix.Rlimit{Cur: lowest + rand.Uint64N(lowest), Max: before.Max}
	// Go without a mark if the limit can't be read, if the user has set a real limit, or if setting the mark fails. The
	// default, "unlimited", is the greatest number, so it is not below lowest.
	if err != nil || before.Cur < lowest || unix.Prlimit(0, unix.RLIMIT_LOCKS, &marked, nil) != nil {
		start()
		return 0
	}
	start()
	unix.Prlimit(0, unix.RLIMIT_LOCKS, &before, nil) // the earlier limit may be the mark of an enclosing lock
	return jobMark(marked.Cur)
}

// isOn reports whether a process has the mark.
func (m jobMark) isOn(pid int) bool {
	limits, _ := os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid)) // empty if the process has ended
	_, rest, _ := strings.Cut(string(limits), "Max file locks")
	soft, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	return m != 0 && soft == strconv.FormatUint(uint64(m), 10)
}
