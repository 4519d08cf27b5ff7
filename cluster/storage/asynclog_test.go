package storage

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

// heldLog is a log whose appends wait for leave, each for one value.
type heldLog struct {
	*raft.InmemStore
	leave chan error
}

func (h *heldLog) StoreLogs(logs []*raft.Log) error {
	if err := <-h.leave; err != nil {
		return err
	}
	return h.InmemStore.StoreLogs(logs)
}

const ledTerm = 3

// leadingLog is one in whose term the node leads, with entry 1 written.
func leadingLog(t *testing.T) (*AsyncLog, *heldLog, *string) {
	h := &heldLog{raft.NewInmemStore(), make(chan error, 1)}
	exited := new(string)
	o := newAsyncLog(h, h, func(logs []*raft.Log) bool { return len(logs) < 10 }, func(why string) { *exited = why })
	if err := o.SetUint64([]byte("CurrentTerm"), ledTerm); err != nil {
		t.Fatal(err)
	}
	h.leave <- nil
	if err := o.StoreLog(&raft.Log{Index: 1, Term: ledTerm, Type: raft.LogNoop}); err != nil {
		t.Fatal(err)
	}
	o.Lead(ledTerm)
	return o, h, exited
}

func entryOf(index, term uint64) *raft.Log {
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: []byte{byte(index)}}
}

// returned says whether a call has returned, once nothing moves any more.
func returned(call func()) func() bool {
	done := make(chan struct{})
	go func() { defer close(done); call() }()
	return func() bool {
		synctest.Wait()
		select {
		case <-done:
			return true
		default:
			return false
		}
	}
}

// While a leader's write is under way its entry can be read, to be sent, but is
// applied by nobody, told to be committed to nobody, and survives no change of the
// term unwritten (P9, P10).
func TestP9_NothingCountsBeforeTheLeadersOwnWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t)
		if err := o.StoreLog(entryOf(2, ledTerm)); err != nil { // returns: the disk still writes
			t.Fatal(err)
		}
		var got raft.Log
		last, _ := o.LastIndex()
		if err := o.GetLog(2, &got); err != nil || got.Data[0] != 2 || last != 2 {
			t.Errorf("entry 2 to be sent: %v, %v; the last is %d", got, err, last)
		}
		if behind, _ := h.LastIndex(); behind != 1 {
			t.Fatalf("the disk has %d entries: nothing is under way", behind)
		}
		if o.CommitLimit() != 1 {
			t.Errorf("others may be told of commits up to %d, want 1", o.CommitLimit())
		}
		waits := map[string]func() bool{
			"applying the entry":  returned(func() { _ = o.WaitWritten(2) }),
			"the next append":     returned(func() { _ = o.StoreLog(entryOf(3, ledTerm)) }),
			"a new term":          returned(func() { _ = o.SetUint64([]byte("CurrentTerm"), ledTerm+1) }),
			"deleting it":         returned(func() { _ = o.DeleteRange(2, 2) }),
			"the stores' closing": returned(func() { _ = o.waitAll() }),
		}
		for what, over := range waits {
			if over() {
				t.Errorf("%s did not wait for the write", what)
			}
		}
		if !returned(func() { _ = o.WaitWritten(1) })() {
			t.Error("entry 1 is written, and waited for all the same")
		}
		close(h.leave)
		for what, over := range waits {
			if !over() {
				t.Errorf("%s waits though all is written", what)
			}
		}
	})
}

// Only what can fail with the disk alone, of the term that this node leads, goes on
// beside the write.
func TestP9_OtherAppendsAreWaitedFor(t *testing.T) {
	many := make([]*raft.Log, 10)
	for i := range many {
		many[i] = entryOf(2+uint64(i), ledTerm)
	}
	for what, tt := range map[string]struct {
		logs []*raft.Log
		then func(*AsyncLog)
	}{
		"a configuration":     {logs: []*raft.Log{{Index: 2, Term: ledTerm, Type: raft.LogConfiguration}}},
		"a barrier behind it": {logs: []*raft.Log{entryOf(2, ledTerm), {Index: 3, Term: ledTerm, Type: raft.LogBarrier}}},
		"another's entry":     {logs: []*raft.Log{entryOf(2, ledTerm-1)}},
		"no room":             {logs: many},
		"a newer term": {logs: []*raft.Log{entryOf(2, ledTerm)}, then: func(o *AsyncLog) {
			_ = o.SetUint64([]byte("CurrentTerm"), ledTerm+1)
		}},
		"a vote": {logs: []*raft.Log{entryOf(2, ledTerm)}, then: func(o *AsyncLog) {
			_ = o.SetUint64([]byte("LastVoteTerm"), ledTerm+1)
		}},
		"office taken too late": {logs: []*raft.Log{entryOf(2, ledTerm)}, then: func(o *AsyncLog) {
			_ = o.SetUint64([]byte("CurrentTerm"), ledTerm+1)
			o.Lead(ledTerm)
		}},
	} {
		t.Run(what, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				o, h, _ := leadingLog(t)
				if tt.then != nil {
					tt.then(o)
				}
				over := returned(func() { _ = o.StoreLogs(tt.logs) })
				if over() {
					t.Error("it was not waited for")
				}
				h.leave <- nil
				if !over() {
					t.Error("it is waited for though it is written")
				}
			})
		})
	}
}

// A write that fails after Raft went on ends the process, and nothing that rests on
// it is answered.
func TestP9_AFailedWriteEndsTheProcess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, exited := leadingLog(t)
		if err := o.StoreLog(entryOf(2, ledTerm)); err != nil {
			t.Fatal(err)
		}
		broken := errors.New("input/output error")
		h.leave <- broken
		if err := o.WaitWritten(2); !errors.Is(err, broken) || *exited == "" {
			t.Errorf("the entry: %v; exit: %q", err, *exited)
		}
		if err := o.StoreLog(entryOf(3, ledTerm)); !errors.Is(err, broken) {
			t.Errorf("the next append: %v", err)
		}
		if o.CommitLimit() != 1 {
			t.Errorf("others may be told of commits up to %d, want 1", o.CommitLimit())
		}
	})
}

func TestP9_AQueuedEntryWaitsForItsOwnWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t)
		must(t, o.StoreLog(entryOf(2, ledTerm)))
		must(t, o.StoreLog(entryOf(3, ledTerm)))
		durable := returned(func() { _ = o.WaitDurable(3, func(_, _ uint64) bool { return false }) })
		time.Sleep(time.Second + followersPoll/2)
		h.leave <- nil
		if durable() {
			t.Error("entry 3 counts as durable after the write of entry 2")
		}
		h.leave <- nil
		if !durable() || o.CommitLimit() < 3 {
			t.Error("entry 3 does not count after its write")
		}
	})
}

func TestUnwrittenEntriesExtendTheLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t)
		wantFirst := func(want uint64) {
			t.Helper()
			if got, _ := o.FirstIndex(); got != want {
				t.Errorf("the log begins at %d, want %d", got, want)
			}
		}
		must(t, o.StoreLog(entryOf(2, ledTerm)))
		wantFirst(1)
		must(t, o.GetLog(1, new(raft.Log)))
		wantError(t, o.GetLog(3, new(raft.Log)), raft.ErrLogNotFound.Error())
		h.leave <- nil
		must(t, o.DeleteRange(1, 2))
		wantFirst(0)
		must(t, o.StoreLog(entryOf(3, ledTerm)))
		wantFirst(3)
		h.leave <- nil
	})
}

func TestTheQueueOfUnwrittenEntriesIsBounded(t *testing.T) {
	o, h, _ := leadingLog(t)
	defer close(h.leave)
	o.hasRoom = func([]*raft.Log) bool { return true }
	var logs []*raft.Log
	for i := range uint64(maxUnwritten + 1) {
		logs = append(logs, entryOf(2+i, ledTerm))
	}
	if o.enqueue(logs) {
		t.Errorf("%d entries were queued", len(logs))
	}
}

// observedTerms calls a function in place of each write of a number.
type observedTerms struct {
	raft.StableStore
	writing func()
}

func (s observedTerms) SetUint64([]byte, uint64) error {
	s.writing()
	return nil
}

func TestP9_AHeartbeatOvertakesOnlyAtAFollowerInItsStoredTerm(t *testing.T) {
	o, h, _ := leadingLog(t)
	check := func(what string, term uint64, follows, want bool) {
		t.Helper()
		handled := false
		got := o.HandleHeartbeat(term, func() bool { return follows }, func() { handled = true })
		if got != want || handled != want {
			t.Errorf("%s: got %t, handled %t, want %t", what, got, handled, want)
		}
	}
	check("its term", ledTerm, true, true)
	check("an earlier term", ledTerm-1, true, false)
	check("a later term", ledTerm+1, true, false)
	check("no follower", ledTerm, false, false)

	o.StableStore = observedTerms{h, func() { t.Error("the stored term was written again") }}
	must(t, o.SetUint64([]byte(termKey), ledTerm))
	o.StableStore = observedTerms{h, func() { check("while a vote is written", ledTerm, true, true) }}
	must(t, o.SetUint64([]byte("LastVoteTerm"), ledTerm+1))
	o.StableStore = observedTerms{h, func() { check("while the term is written", ledTerm+1, true, false) }}
	must(t, o.SetUint64([]byte(termKey), ledTerm+1))
}

func TestAQuickWriteIsWaitedFor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o, h, _ := leadingLog(t)
		defer close(h.leave)
		must(t, o.StoreLog(entryOf(2, ledTerm)))
		if returned(func() { _ = o.WaitDurable(2, func(_, _ uint64) bool { return true }) })() {
			t.Error("the followers stand in for a disk that is not slow")
		}
		if returned(func() { _ = o.StoreLog(entryOf(3, ledTerm)) })() {
			t.Error("an append queues behind a write that is not slow")
		}
	})
}

func TestAnUnwrittenEntryIsACopy(t *testing.T) {
	o, h, _ := leadingLog(t)
	entry := entryOf(2, ledTerm)
	must(t, o.StoreLog(entry))
	entry.Term = 0
	h.leave <- nil
	must(t, o.waitAll())
	var got raft.Log
	if err := o.GetLog(2, &got); err != nil || got.Term != ledTerm {
		t.Errorf("got term %d, %v, want %d", got.Term, err, ledTerm)
	}
}
