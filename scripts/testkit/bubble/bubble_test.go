package bubble

import (
	"io"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// What waits for the answer of a Raft that is shut down is forgiven, and nothing else.
func TestGoroutinesLeftBehind(t *testing.T) {
	run := func(f func(*testing.T)) (problem any) {
		defer func() { problem = recover() }()
		Test(t, f)
		return nil
	}
	asked := run(func(t *testing.T) {
		c, store := raft.DefaultConfig(), raft.NewInmemStore()
		c.LocalID, c.Logger = "n", hclog.New(&hclog.LoggerOptions{Output: io.Discard})
		_, transport := raft.NewInmemTransport("n")
		r, err := raft.NewRaft(c, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Shutdown().Error(); err != nil {
			t.Fatal(err)
		}
		for range 20 { // it accepts about half of them
			go r.VerifyLeader().Error()
		}
	})
	if asked != nil {
		t.Errorf("questions to Raft: %v", asked)
	}
	never := make(chan struct{})
	if run(func(*testing.T) {
		never = make(chan struct{})
		go func() { <-never }()
	}) == nil {
		t.Error("a goroutine that waits for something else is not noticed")
	}
}
