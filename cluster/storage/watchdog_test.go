package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

// A process that was stopped in the middle of a write and goes on has no stalled
// disk; one that goes on and still waits for the write has.
func TestAPauseIsNoStalledDisk(t *testing.T) {
	s := watchStore(raft.NewInmemStore(), raft.NewInmemStore())
	var seen sightings
	bound := 5 * time.Second
	at := func(d time.Duration) int64 { return int64(d) }
	s.append.since.Store(at(time.Second))
	if s.stalled(&seen, at(time.Second), bound) || s.stalled(&seen, at(time.Hour), bound) {
		t.Error("a pause of the process was taken for a stalled disk")
	}
	for i := range time.Duration(checksPerBound) {
		if ended := s.stalled(&seen, at(time.Hour+i*bound/checksPerBound), bound); ended != (i == checksPerBound-2) {
			t.Fatalf("after %d more looks: %v", i+1, ended)
		} else if ended {
			break
		}
	}
	s.append.since.Store(at(2 * time.Hour)) // another write
	if s.stalled(&seen, at(2*time.Hour), bound) || s.stalled(&seen, at(3*time.Hour), bound) {
		t.Error("the time of one write was counted for the next")
	}
}

// While what a write waits for moves on, its time does not run out.
func TestAMovingDiskIsNotStalled(t *testing.T) {
	s := watchStore(raft.NewInmemStore(), raft.NewInmemStore())
	s.append.since.Store(1)
	s.noteProgress()
	if since := s.append.since.Load(); time.Duration(since) < time.Second || s.compact.since.Load() != 0 {
		t.Errorf("the write counts from %s", time.Duration(since))
	}
}

func TestLargeWritesGetTimeForTheirSize(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			bytes int
			takes time.Duration
			ends  bool
		}{{100, 6 * time.Second, true}, {32 << 20, 6 * time.Second, false}, {32 << 20, 14 * time.Second, true}} {
			hung := &heldLog{raft.NewInmemStore(), make(chan error)}
			s := watchStore(hung, hung)
			ended := ""
			done := make(chan struct{})
			go func() {
				defer close(done)
				s.watch(t.Context(), 5*time.Second, func(why string) { ended = why })
			}()
			go func() {
				time.Sleep(tt.takes)
				hung.leave <- nil
			}()
			if err := s.StoreLogs([]*raft.Log{{Index: 1, Data: make([]byte, tt.bytes)}}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if (ended != "") != tt.ends {
				t.Errorf("a write of %d bytes that took %s: %q", tt.bytes, tt.takes, ended)
			}
		}
	})
}
