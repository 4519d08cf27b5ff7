//go:build conformance && linux

package conformance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// fakeStalls says that the machine always stalls, or never.
type fakeStalls bool

func (f fakeStalls) watch() func() bool { return func() bool { return bool(f) } }

// fakeAdapter is the command of an adapter that connects, and gives every other request this outcome.
func fakeAdapter(outcome string) string {
	return fmt.Sprintf(`id=0 outcome=ok
		while read -r request; do
			id=$((id + 1))
			echo "{\"id\":$id,\"outcome\":\"$outcome\"}"
			outcome=%s
		done`, outcome)
}

func TestOnlyTimingFailuresAreRepeated(t *testing.T) {
	t.Parallel()
	shared := newScene(t, "", nil)
	shared.ownCluster()
	for _, tt := range []struct {
		name      string
		outcome   string // of the adapter
		body      func(*scene)
		complaint string
		runs      int
	}{
		{"two holders", "ok", func(s *scene) {
			lease := s.connect().ask(s.name("job"), 0, 0)
			s.take(s.name("job"))
			lease.about("check").want("lost")
		}, "got ok, want lost", 1},
		{"a write under a lost lease", "unknown", func(s *scene) {
			s.connect().ask(s.name("job"), 0, 0).put(s.name("k"), "late").want("lost")
		}, "got unknown, want lost", 1},
		{"a doubled write", "ok", func(s *scene) {
			from := s.index()
			token := s.take(s.name("job"))
			s.write(token, "k")
			s.write(token, "k")
			equal(s, "the events", s.story(from), "granted put")
		}, "got granted put put", 1},
		{"a leaked lease", "ok", func(s *scene) {
			s.take(s.name("job"))
			s.freeWithin(0, s.name("job"))
		}, "is free", 1},
		{"a lease that is lost long before its TTL", "lost", func(s *scene) {
			s.connect().ask(s.name("job"), time.Hour, 0).want("ok")
		}, "got lost, want ok", 1},
		{"a final failure after a timing failure", "ok", func(s *scene) {
			s.timed().Errorf("too slow")
			s.Errorf("a new check")
		}, "a new check", 1},
		{"a failure in another goroutine", "ok", func(s *scene) {
			poll.Eventually(s.timed(), "a node answers", func() bool {
				go s.Error("a node has exited")
				return false
			})
		}, "a node has exited", 1},

		{"a lease that ran out", "lost", func(s *scene) {
			s.connect().ask(s.name("job"), 0, 0).want("ok")
		}, "got lost, want ok", runs},
		{"a call that ran out of patience", "unavailable", func(s *scene) {
			s.connect(fields{"patience_ms": 0}).get(s.name("k")).want("ok")
		}, "got unavailable, want ok", runs},
		{"a timed wait", "ok", func(s *scene) {
			poll.Within(s.timed(), 0, "the fault lands", func() bool { return false })
		}, "the fault lands", runs},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for stalls, wantRuns := range map[fakeStalls]int{true: tt.runs, false: 1} {
				var printed strings.Builder
				result, count := &attempt{TB: t}, 0
				result.do(func() {
					runCase(result, stalls, &printed, func(t testing.TB) {
						count++
						tt.body(newScene(t, fakeAdapter(tt.outcome), shared.cluster))
					})
				})
				if count != wantRuns || strings.Count(printed.String(), "REPEAT ") != wantRuns-1 {
					t.Errorf("stalls %t: it ran %d times, want %d; it printed:\n%s", stalls, count, wantRuns, &printed)
				}
				if !strings.Contains(result.failure, tt.complaint) {
					t.Errorf("stalls %t: got the failure %q, want %q", stalls, result.failure, tt.complaint)
				}
			}
		})
	}
}

func TestARepeatIsPrintedAlsoIfTheCasePasses(t *testing.T) {
	var printed strings.Builder
	count := 0
	runCase(t, fakeStalls(true), &printed, func(t testing.TB) {
		count++
		if count == 1 {
			timedTB{t}.Fatalf("too slow")
		}
	})
	want := "REPEAT " + t.Name() + ": the machine stalled: too slow"
	if count != 2 || !strings.HasPrefix(printed.String(), want) {
		t.Errorf("it ran %d times and printed %q, want 2 and %q", count, &printed, want)
	}
}
