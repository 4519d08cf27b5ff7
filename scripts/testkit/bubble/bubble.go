// Package bubble runs tests in fake time.
package bubble

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test on one processor. The race detector keeps one context for
// all timers of a bubble, and crashes when two processors are in it at once
// (Go issue 78156; a few goroutines that poll timers show it). It still sees every
// race, since it compares what is ordered and not what met.
//
// It forgives goroutines that are left behind by a question to Raft. If Raft is shut down at the
// moment when it is asked, it never answers. A process that stops ends them.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer func() {
		if p := recover(); p != nil && !onlyAsked(fmt.Sprint(p)) {
			panic(p)
		}
	}()
	synctest.Test(t, f)
}

// onlyAsked says whether the panic is about goroutines that were left behind, and all of them wait for Raft.
func onlyAsked(problem string) bool {
	if !strings.Contains(problem, "blocked goroutines remain") {
		return false
	}
	stacks := make([]byte, 64<<20)
	for goroutine := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		state, calls, _ := strings.Cut(goroutine, "\n")
		if strings.Contains(state, "synctest bubble") && !strings.HasPrefix(calls, "github.com/hashicorp/raft.(*deferError).Error(") {
			return false
		}
	}
	return true
}
