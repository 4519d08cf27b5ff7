//go:build unix

package lock

import (
	"slices"
	"testing"
)

func TestKillReachesEachGroupOfTheJobOnce(t *testing.T) {
	process := func(pid, group int) descendant {
		return descendant{processInfo: processInfo{processID: processID{pid: pid}, group: group}}
	}
	daemon := func(pid, group int) descendant {
		p := process(pid, group)
		p.daemon = true
		return p
	}
	for name, c := range map[string]struct {
		processes []descendant
		want      []int
	}{
		"a chain of forks":          {[]descendant{daemon(21, 20), daemon(22, 20), daemon(23, 20)}, []int{-20, 21, 22, 23}},
		"two groups":                {[]descendant{process(20, 20), daemon(31, 30), process(21, 20)}, []int{-20, 20, -30, 31, 21}},
		"a member of another group": {[]descendant{process(21, 7), daemon(30, 30)}, []int{21, -30, 30}},
		"ids with other meanings":   {[]descendant{daemon(21, 1), daemon(22, 0), daemon(23, -1)}, []int{21, 22, 23}},
	} {
		if got := killTargets(c.processes); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
