package gocron

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/integrations/trial"
)

func TestEveryJobNameWorks(t *testing.T) {
	t.Parallel()
	c := trial.Start(t).Client
	long := strings.Repeat("ü", 256)
	kept := []string{"report", "GET /api", "GET /api/_", "GET /api%2F", "a?b#c", "a/acquire", "main.(*T).run-fm", "...", "a\u00a0", "\ufffd", long}
	changed := []string{"GET /api/", "GET /api//", "/", "//", ".", "..", "a/../b", "/a", " ", " a", "a ", " /a", " ./a", "a/ ", "a\n", "a\x00", "a\u0085", "\xff", "\xfe", long + "a", long + "b"}
	locker := NewLocker(c, 0, client.TTL(time.Minute)) // never unlocked, so two jobs with one lease would collide
	for i, job := range append(kept, changed...) {
		trial.Eventually(t, fmt.Sprintf("job %q gets a lease", job), func() bool {
			_, err := locker.Lock(t.Context(), job)
			return err == nil
		})
		if name := locker.Lease(job).Name(); (name == job) != (i < len(kept)) || job == "GET /api/" && name != "GET /api/_~c808c63a734df510afa90342cb1da2a3" {
			t.Errorf("job %q has lease %q", job, name)
		}
		trial.Eventually(t, fmt.Sprintf("a second scheduler finds job %q held", job), func() bool {
			_, err := NewLocker(c, 0).Lock(t.Context(), job)
			if err == nil {
				t.Fatalf("two schedulers have job %q", job)
			}
			return errors.Is(err, client.ErrHeld)
		})
	}
	elector := NewElector(c, "/schedulers/")
	trial.Eventually(t, "a scheduler leads", func() bool { return elector.IsLeader(t.Context()) == nil })
}

// gocron drops the error, so a set-up that can never work would look like an idle one.
func TestASkippedRunIsLogged(t *testing.T) {
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	c := trial.Fake(t, noAnswer)
	NewLocker(c, 0, client.TTL(-1)).Lock(t.Context(), "report")
	NewElector(c, "scheduler", client.TTL(-1)).IsLeader(t.Context())
	if got := log.String(); !strings.Contains(got, "report") || !strings.Contains(got, "scheduler") {
		t.Errorf("the log has %q", got)
	}
}
