//go:build unix

package lock

import (
	"errors"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
)

func TestOnceNoticesAScheduleThatDaylightSavingMovesOverMidnight(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		zone string
		hour int
		want bool
	}{
		{"Europe/London", 0, true}, {"Europe/Berlin", 1, true}, {"America/New_York", 19, true},
		{"Europe/London", 1, false}, {"Europe/Berlin", 0, false}, {"Europe/Berlin", 3, false}, {"Asia/Tokyo", 9, false}, {"UTC", 0, false},
	} {
		zone, err := time.LoadLocation(tt.zone)
		if err != nil {
			t.Fatal(err)
		}
		for _, month := range []time.Month{time.January, time.July} {
			at := time.Date(2026, month, 5, tt.hour, 0, 1, 0, zone)
			if got := changesPeriod(client.OnceRun{Started: at, Period: at.Truncate(24 * time.Hour)}, 24*time.Hour, zone); got != tt.want {
				t.Errorf("%s: got %t, want %t", at, got, tt.want)
			}
		}
	}
}

func TestNoLeaseIsTakenForACommandThatCannotRun(t *testing.T) {
	for program, want := range map[string]int{"no-such-program": ExitNotFound, t.TempDir(): ExitNotExecutable} {
		err := Run(t.Context(), Config{Name: "a", Argv: []string{program}, Connect: func(...client.Option) (*client.Client, error) {
			return nil, errors.New("it has connected")
		}})
		if got := exit.Code(err); got != want {
			t.Errorf("%s: exit code %d, want %d: %v", program, got, want, err)
		}
	}
}

func TestTheJobIsAllDescendantsButTheInheritedOnes(t *testing.T) {
	process := func(pid, parent, session int, name string) processInfo {
		return processInfo{processID: processID{pid: pid}, parent: parent, session: session, name: name}
	}
	all := []processInfo{process(10, 1, 5, "fencepost"), process(11, 10, 5, "tee"), process(12, 1, 5, "stranger")}
	tree := &processTree{self: 10, list: func() []processInfo { return all }}
	tree.recordInherited()
	if !tree.onlyInherited() {
		t.Errorf("before the job has started, it has %v", tree.descendants())
	}
	daemon, nested, below := process(20, 10, 20, "daemon"), process(21, 10, 5, "fencepost"), process(22, 21, 5, "sh")
	all = append(all, process(13, 11, 5, "child of tee"), daemon, nested, below)
	want := []descendant{{processInfo: daemon, daemon: true}, {processInfo: nested}, {processInfo: below, supervised: true}}
	if got := tree.descendants(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
