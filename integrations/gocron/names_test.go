package gocron

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	"fencepost/client"
	"fencepost/integrations/trial"
)

func TestEveryJobNameWorks(t *testing.T) {
	t.Parallel()
	c := trial.Start(t).Client
	long := strings.Repeat("ü", 256)
	kept := []string{"report", "GET /api", "GET /api/_", "GET /api%2F", "a?b#c", "a/acquire", "main.(*T).run-fm", "...", "a\u00a0", "\ufffd", long}
	changed := []string{"GET /api/", "GET /api//", "/", "//", ".", "..", "a/../b", "/a", " ", " a", "a ", " /a", " ./a", "a/ ", "a\n", "a\x00", "a\u0085", "\xff", "\xfe", long + "a", long + "b"}
	locker := NewLocker(c, time.Hour, client.TTL(time.Hour)) // so two jobs with one lease would collide
	s, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown()
	s.Start()
	for i, job := range append(kept, changed...) {
		lease, failed := make(chan string, 1), make(chan error, 1)
		_, err := s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), gocron.NewTask(func() { lease <- locker.Lease(job).Name() }),
			gocron.WithName(job), gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { failed <- err })))
		if err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-failed:
			t.Errorf("job %q did not run: %v", job, err)
		case name := <-lease:
			if (name == job) != (i < len(kept)) || job == "GET /api/" && name != "GET /api/_~c808c63a734df510afa90342cb1da2a3" {
				t.Errorf("job %q has lease %q", job, name)
			}
		}
		if _, err := NewLocker(c, 0).Lock(t.Context(), job); !errors.Is(err, client.ErrHeld) {
			t.Errorf("job %q: a second scheduler got %v, want ErrHeld", job, err)
		}
	}
	if err := NewElector(c, "/schedulers/").IsLeader(t.Context()); err != nil {
		t.Error(err)
	}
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
