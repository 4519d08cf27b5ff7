package lock

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A jobMark is a random number by which the watcher knows a job's processes once their parents are dead.
// Zero is no mark.
//
// They carry it as their soft limit on file locks (ulimit -x), which Linux has not enforced since 2.4.25.
// Only descendants inherit a limit, and everybody may read it. An environment variable would not do:
// at, tmux and batch systems copy it to processes that are not the job's.
type jobMark uint64

// markChildren calls start, whose child processes get the mark that it returns.
// If somebody has set a real limit, they keep that instead.
func markChildren(start func()) jobMark {
	const lowest = 1 << 62 // far above any real limit
	var before unix.Rlimit
	err := unix.Prlimit(0, unix.RLIMIT_LOCKS, nil, &before)
	marked := unix.Rlimit{Cur: lowest + rand.Uint64N(lowest), Max: before.Max}
	if err != nil || before.Cur < lowest || unix.Prlimit(0, unix.RLIMIT_LOCKS, &marked, nil) != nil {
		start()
		return 0
	}
	start()
	unix.Prlimit(0, unix.RLIMIT_LOCKS, &before, nil) // we may be part of another lock's job
	return jobMark(marked.Cur)
}

// isOn says whether a process has the mark.
func (m jobMark) isOn(pid int) bool {
	limits, _ := os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid)) // empty if the process has ended
	_, rest, _ := strings.Cut(string(limits), "Max file locks")
	soft, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	return m != 0 && soft == strconv.FormatUint(uint64(m), 10)
}
