package pipeline

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

type call struct {
	args     *raft.AppendEntriesRequest
	resp     *raft.AppendEntriesResponse
	err      chan error
	overlaps bool
}

func (c call) answer(resp raft.AppendEntriesResponse, err error) {
	*c.resp = resp
	c.err <- err
	synctest.Wait()
}

func (c call) accept() { c.answer(raft.AppendEntriesResponse{Term: 1, Success: true}, nil) }

// rig is the follower of a pipeline, and reads its answers as Raft does.
type rig struct {
	*Pipeline
	t            *testing.T
	gap          time.Duration
	calls        chan call
	matched      chan uint64
	last         uint64
	acknowledged atomic.Int32
	refusedIn    atomic.Uint64 // the term of the refusal that Raft has got
}

func (r *rig) Gap() time.Duration { return r.gap }

func (r *rig) Acknowledged(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse, time.Duration, bool) {
	r.acknowledged.Add(1)
}

func (r *rig) Append(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, overlaps bool) error {
	c := call{args, resp, make(chan error), overlaps}
	r.calls <- c
	select {
	case err := <-c.err:
		return err
	case <-time.After(time.Hour):
		return io.EOF
	}
}

func withRig(t *testing.T, test func(*testing.T, *rig)) {
	bubble.Test(t, func(t *testing.T) {
		r := &rig{t: t, gap: time.Millisecond, calls: make(chan call, 100), matched: make(chan uint64, 100), last: 10}
		r.Pipeline = New(r)
		defer r.Close()
		go r.decode()
		test(t, r)
	})
}

func (r *rig) decode() {
	for {
		select {
		case f := <-r.Consumer():
			if !f.Response().Success || f.Response().Term > 1 {
				r.refusedIn.Store(f.Response().Term)
				return
			}
			r.matched <- f.Request().PrevLogEntry + uint64(len(f.Request().Entries))
		case <-r.closed:
			return
		}
	}
}

// add appends an entry of each size. The channel gets the result once the pipeline takes the next append.
func (r *rig) add(sizes ...int) <-chan error {
	args := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: r.last, PrevLogTerm: 1, LeaderCommitIndex: 10}
	for _, size := range sizes {
		r.last++
		args.Entries = append(args.Entries, &raft.Log{Index: r.last, Term: 1, Data: make([]byte, size)})
	}
	result := make(chan error, 1)
	go func() {
		_, err := r.AppendEntries(args, new(raft.AppendEntriesResponse))
		result <- err
	}()
	time.Sleep(time.Second)
	return result
}

func (r *rig) next(prev uint64, entries int, commit uint64) call {
	r.t.Helper()
	c := <-r.calls
	if a := c.args; a.PrevLogEntry != prev || len(a.Entries) != entries || a.LeaderCommitIndex != commit {
		r.t.Errorf("got %d entries after %d with commit %d, want %d after %d with %d", len(a.Entries), a.PrevLogEntry, a.LeaderCommitIndex, entries, prev, commit)
	}
	return c
}

func TestAppendsRepeatNothingAndOneHasTheCommitIndex(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(1)
		r.add() // left out
		r.add(1, 1)
		first := r.next(10, 1, 10)
		r.next(11, 2, 0)
		first.accept()
		r.add(1)
		r.next(13, 1, 10)
	})
}

func TestAnswersNeverGoBack(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(1)
		r.add(1)
		first := <-r.calls
		(<-r.calls).accept()
		first.accept()
		if got := <-r.matched; got != 12 || len(r.matched) > 0 {
			t.Errorf("Raft got %d and %d more answers, want only 12", got, len(r.matched))
		}
	})
}

func TestTheSuccessOfAnEmptyAppendHidesNoEarlierOne(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(1)
		r.add(1)
		r.next(10, 1, 10).accept()
		overtaken := r.next(11, 1, 0)
		r.add()
		r.next(12, 0, 10).accept()
		overtaken.accept()
		if len(r.matched) != 3 {
			t.Errorf("Raft got %d answers, and does not know that entry 12 is stored", len(r.matched))
		}
	})
}

func TestAFailureIsNoSuccessAndFailsBlockedAndLaterSends(t *testing.T) {
	for name, tt := range map[string]struct {
		resp raft.AppendEntriesResponse
		err  error
	}{
		"a refusal":                {raft.AppendEntriesResponse{Term: 1}, nil},
		"a later term":             {raft.AppendEntriesResponse{Term: 2, Success: true}, nil},
		"an error after a success": {raft.AppendEntriesResponse{Term: 1, Success: true}, io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				var blocked <-chan error
				for range Depth {
					blocked = r.add(1)
				}
				if len(blocked) > 0 {
					t.Fatal("a full pipeline does not block")
				}
				for range Depth {
					(<-r.calls).answer(tt.resp, tt.err)
				}
				if len(blocked) == 0 || <-blocked == nil || <-r.add(1) == nil {
					t.Error("a send has not failed")
				}
				if len(r.matched) > 0 || len(r.calls) > 0 {
					t.Errorf("%d successes, and %d appends after the failure", len(r.matched), len(r.calls))
				}
			})
		})
	}
}

func TestRaftGetsAnEarlierSuccessBeforeTheError(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(1)
		r.add(1)
		first := <-r.calls
		(<-r.calls).answer(raft.AppendEntriesResponse{}, nil)
		result := r.add(1)
		if len(result) > 0 || len(r.calls) > 0 {
			t.Fatal("the append was sent, or has failed too early")
		}
		first.accept()
		if err := <-result; !errors.Is(err, errRefused) || <-r.matched != 11 {
			t.Errorf("got %v", err)
		}
	})
}

func TestTheBytesInFlightAreBounded(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(MaxBytes)
		result := r.add(1)
		if len(result) > 0 {
			t.Fatal("the next append may follow at once")
		}
		(<-r.calls).accept()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

func TestAnUnsuitableFollowerEndsThePipelineAfterItsAnswer(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.gap = 0
		result := r.add(1)
		if len(result) > 0 {
			t.Fatal("it ended before the answer")
		}
		(<-r.calls).accept()
		if err := <-result; !errors.Is(err, errUnsuitable) || <-r.matched != 11 {
			t.Errorf("got %v", err)
		}
	})
}

func TestOnlyItsOwnAnswerEndsAnAnnouncement(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(1)
		r.add(1)
		first := r.next(10, 1, 10)
		second := r.next(11, 1, 0)
		second.accept()
		r.add(1)
		r.next(12, 1, 0)
		if first.overlaps || !second.overlaps || r.acknowledged.Load() != 1 {
			t.Errorf("they overlap: %v and %v, and %d are acknowledged", first.overlaps, second.overlaps, r.acknowledged.Load())
		}
	})
}

func TestRaftLearnsOfALaterTermWithoutAnotherAppend(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.add(1)
		(<-r.calls).answer(raft.AppendEntriesResponse{Term: 2}, nil)
		if got := r.refusedIn.Load(); got != 2 {
			t.Errorf("got term %d, want 2", got)
		}
	})
}

func TestAppendsArePaced(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.gap = time.Second
		for _, c := range []struct {
			name    string
			entries []*raft.Log
			pause   time.Duration
			err     error
		}{
			{"an empty one", nil, 0, io.EOF},
			{"one that is left out", nil, skipPause, nil},
			{"entries", []*raft.Log{{}}, r.gap, io.EOF},
		} {
			began := time.Now()
			future, _ := r.AppendEntries(&raft.AppendEntriesRequest{Entries: c.entries}, new(raft.AppendEntriesResponse))
			if got := time.Since(began); got != c.pause {
				t.Errorf("%s: a pause of %s, want %s", c.name, got, c.pause)
			}
			defer func() { // nobody answers
				if err := future.Error(); !errors.Is(err, c.err) {
					t.Errorf("%s: got %v, want %v", c.name, err, c.err)
				}
			}()
		}
	})
}

func TestAClosedPipelineSendsNothingAndKeepsItsFirstError(t *testing.T) {
	for failure, want := range map[error]error{nil: raft.ErrPipelineShutdown, io.EOF: io.EOF} {
		withRig(t, func(t *testing.T, r *rig) {
			r.add(1)
			(<-r.calls).answer(raft.AppendEntriesResponse{Success: failure == nil}, failure)
			r.Close()
			if err := <-r.add(1); !errors.Is(err, want) || len(r.calls) > 0 {
				t.Errorf("got %v and %d appends, want %v", err, len(r.calls), want)
			}
		})
	}
}
