package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm/fsmpb"
)

func putOf(key string, token uint64) *fsmpb.Write {
	return &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: token}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: key}}}
}

// A written is how a write of a test ended.
type written struct {
	Reply[*fsmpb.Outcome]
	err error
}

// together has the writes wait in this order while the gate is full, calls meanwhile, opens the
// gate, and waits for all answers.
func (n *simNode) together(meanwhile func(), writes ...*fsmpb.Write) []written {
	n.s.t.Helper()
	answers := make([]chan written, len(writes))
	open := n.fill()
	for i, w := range writes {
		answers[i] = make(chan written, 1)
		go func() {
			r, err := n.Write(n.s.t.Context(), time.Now(), w)
			answers[i] <- written{r, err}
		}()
		synctest.Wait()
	}
	meanwhile()
	open()
	var all []written
	for _, answer := range answers {
		all = append(all, <-answer)
	}
	return all
}

// entries are the keys of the writes that each entry carries, from an index on.
func (n *simNode) entries(from uint64) (keys []string) {
	last, _ := n.store.LastIndex()
	for i := from; i <= last; i++ {
		c := n.command(i)
		ws := c.GetWrites().GetWrites()
		if c.GetWrite() != nil {
			ws = []*fsmpb.Write{c.GetWrite()}
		}
		var names []string
		for _, w := range ws {
			for _, op := range w.Ops {
				names = append(names, op.Key)
			}
		}
		if len(names) > 0 {
			keys = append(keys, strings.Join(names, " "))
		}
	}
	return keys
}

// Writes that wait at the same time share an entry, and each gets its own answer.
func TestWritesShareAnEntry(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		writes := []*fsmpb.Write{putOf("a", token), putOf("b", 1<<40), putOf("c", token)}
		writes[2].Ops[0].IfVersion = new(uint64(7))
		for i := range 20 {
			writes = append(writes, putOf(fmt.Sprint("k", i), token))
		}
		answers := l.together(func() { time.Sleep(time.Second) }, writes...)
		for i, a := range answers {
			want := fsmpb.Code_CODE_OK
			switch i {
			case 1:
				want = fsmpb.Code_CODE_TOKEN_NOT_ISSUED
			case 2:
				want = fsmpb.Code_CODE_VERSION_MISMATCH
			}
			key := a.Outcome.GetKey()
			if want == fsmpb.Code_CODE_OK && a.err == nil {
				key = a.Outcome.Ops[0].Key
			}
			if a.err != nil || a.Outcome.Code != want || key != writes[i].Ops[0].Key || a.Index != answers[0].Index || a.Waited != time.Second {
				t.Errorf("write of %s: %+v", writes[i].Ops[0].Key, a)
			}
		}
		if c := l.command(answers[0].Index); len(c.GetWrites().GetWrites()) != len(writes) {
			t.Errorf("they are in the entry %v", c)
		}
		s.sameEverywhere()
	})
}

// Clients that have their answers come back with the next request. The next entry waits for them, but
// not for long.
func TestAnEntryWaitsForThoseWhoComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShared(classWrite, joinWrites)
		now := false // the last one that was added should not wait
		due := func() bool {
			synctest.Wait()
			was := now
			now = false
			select {
			case <-s.wake:
				return true
			default:
				return was
			}
		}
		add := func(n int) {
			for range n {
				now = s.add(&proposal{command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: putOf(rand.Text(), 1)}}})
			}
		}
		due()
		add(3)
		if !due() {
			t.Error("the first requests of all have to wait")
		}
		s.take()
		add(4)
		if due() {
			t.Error("an entry is due while another is in flight")
		}
		s.ended(3, time.Millisecond)
		add(2)
		if due() {
			t.Error("one that was answered is not back, and the next entry is due")
		}
		add(1)
		if !due() {
			t.Error("all are back, and no entry is due")
		}
		if taken, _, _ := s.take(); len(taken) != 7 {
			t.Errorf("the next entry has %d of 7", len(taken))
		}
		add(1)
		s.ended(7, time.Hour)
		if time.Sleep(patienceLimit - time.Nanosecond); due() {
			t.Error("an entry is due before anybody is back")
		}
		if time.Sleep(time.Nanosecond); !due() {
			t.Error("an entry waits for longer than the limit")
		}
		s.take()
		s.ended(2, time.Millisecond)
		time.Sleep(time.Second)
		due()
		if add(1); !due() {
			t.Error("after a pause, a request has to wait for others")
		}
	})
}

// Only a crowd that came back in time gets the long wait. Few clients, and clients that pause, must not pay for it.
func TestHowLongAnEntryWaits(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		entries []int         // how many requests come for each
		took    time.Duration // how long each takes to commit
		want    time.Duration // how long the last one waits
	}{
		"a crowd came once":                  {[]int{minCrowd, 1}, ms, 2 * ms},
		"a crowd came back, and is late now": {[]int{minCrowd, minCrowd, 1}, ms, 4 * ms},
		"the long wait has a limit":          {[]int{minCrowd, minCrowd, 1}, 3 * ms, patienceLimit},
		"only a straggler is late":           {[]int{minCrowd, minCrowd, minCrowd - 1}, ms, 2 * ms},
		"a few came back":                    {[]int{minCrowd - 1, minCrowd - 1, 1}, ms, 2 * ms},
		"the last wait timed out":            {[]int{minCrowd + 1, minCrowd + 1, minCrowd, 1}, ms, 2 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newShared(classWrite, joinWrites)
			<-s.wake
			entry := func(requests int) (waited time.Duration) {
				began := time.Now()
				for range requests {
					s.add(&proposal{command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: putOf(rand.Text(), 1)}}})
				}
				for !s.due() {
					<-s.wake
				}
				taken, _, _ := s.take()
				s.ended(len(taken), tt.took)
				return time.Since(began)
			}
			var got time.Duration
			for _, requests := range tt.entries {
				got = entry(requests)
			}
			if got != tt.want {
				t.Errorf("%s: the last entry waited %s, want %s", name, got, tt.want)
			}
		})
	}
}

// A key has one version for each write of it, so writes that name the same key have an entry each.
// A version that is only checked counts as well.
func TestWritesOfAKeyShareNoEntry(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		txn := putOf("d", token)
		txn.Ops = append(txn.Ops, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_CHECK, Key: "c", IfVersion: new(uint64)})
		answers := l.together(func() {}, putOf("a", token), putOf("b", token), putOf("a", token), putOf("c", token), txn, putOf("a", token), putOf("b", token))
		want := []string{"a b", "a c", "d c a b"}
		if got := slices.Sorted(slices.Values(l.entries(token))); !slices.Equal(got, want) { // all are in flight, so they have no order
			t.Errorf("the entries are of %q, want %q", got, want)
		}
		for i, a := range answers {
			if a.err != nil || a.Outcome.Code != fsmpb.Code_CODE_OK && i != 4 {
				t.Errorf("write %d: %+v", i, a)
			}
		}
	})
}

func TestAnEntryOfWritesIsBounded(t *testing.T) {
	calls := func(n int, size int64, ops int) (all []*proposal) {
		for i := range n {
			w := &fsmpb.Write{}
			for k := range ops {
				w.Ops = append(w.Ops, &fsmpb.WriteOp{Key: fmt.Sprint(i, k)})
			}
			all = append(all, &proposal{size: size, command: &fsmpb.Command{Op: &fsmpb.Command_Write{Write: w}}})
		}
		return all
	}
	for _, tt := range []struct {
		waiting []*proposal
		want    int
	}{
		{calls(2*maxSharedOps, 1, 1), maxSharedOps},
		{calls(10, 1, maxSharedOps/4), 4},
		{calls(10, maxSharedBytes/4, 1), 4},
		{calls(10, 2*maxSharedBytes, 1), 1},
		{calls(10, 1, 2*maxSharedOps), 1},
	} {
		if _, got := joinWrites(tt.waiting); got != tt.want {
			t.Errorf("%d writes of %d bytes are joined, want %d", got, tt.waiting[0].size, tt.want)
		}
	}
}

// A caller who leaves before the entry is made takes the write along; the others are done.
func TestP10_AWithdrawnWriteIsNotInTheEntry(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		left := make(chan error, 1)
		before := l.inFlight.Load()
		answers := l.together(func() {
			go func() {
				_, err := l.Write(ctx, time.Now(), putOf("left", token))
				left <- err
			}()
			synctest.Wait()
			cancel()
			if err := <-left; !errors.Is(err, ErrOverloaded) || errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("the caller who left was told %v", err)
			}
		}, putOf("a", token), putOf("b", token))
		for _, a := range answers {
			if a.err != nil || a.Outcome.Code != fsmpb.Code_CODE_OK {
				t.Errorf("a caller who stayed: %+v", a)
			}
		}
		if got := l.entries(token); !slices.Equal(got, []string{"a b"}) {
			t.Errorf("the entries are of %q", got)
		}
		if now := l.inFlight.Load(); now != before {
			t.Errorf("%d bytes are in flight, and were %d", now, before)
		}
	})
}

// Writes without a key get one from their entry, and are told it when their outcome is unknown.
// Repeated under it, each is applied once, whether its entry was committed or not (P11).
func TestP11_TheKeyThatAnEntryGives(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		asked := func(name, key string) *fsmpb.Write {
			w := putOf(name, token)
			w.Request = &fsmpb.Request{Key: key, Path: name, Digest: []byte(name), UntilMs: l.Status().ClockMS + 60_000}
			return w
		}
		writes := func() []*fsmpb.Write { return []*fsmpb.Write{asked("a", ""), asked("b", "own"), asked("c", "")} }
		committed := l.together(func() {}, writes()...)
		lost := l.together(func() { s.cut(l) }, writes()...)
		s.connectAll()
		s.sameEverywhere()
		entry := l.command(committed[0].Index).GetWrites()
		repeat := func(name, key string) uint64 {
			o, err := s.leader().Write(t.Context(), time.Now(), asked(name, key))
			if err != nil || o.Outcome.Code != fsmpb.Code_CODE_OK {
				t.Fatalf("%s, repeated under %s: %+v, %v", name, key, o, err)
			}
			return o.Outcome.Version
		}
		for i, name := range []string{"a", "b", "c"} {
			done, unknown := committed[i], lost[i]
			if done.err != nil || done.Key != "" || !errors.Is(unknown.err, ErrOutcomeUnknown) || unknown.Key == "" {
				t.Fatalf("%s: %+v, then %+v", name, done, unknown)
			}
			if got := repeat(name, keyOf(entry, i)); got != done.Index {
				t.Errorf("%s, repeated, has version %d, and had %d", name, got, done.Index)
			}
			first := repeat(name, unknown.Key)
			if second := repeat(name, unknown.Key); second != first || (first > done.Index) != (name != "b") {
				t.Errorf("%s, which was lost, has version %d and then %d, after %d", name, first, second, done.Index)
			}
		}
		s.sameEverywhere()
	})
}

// What becomes of an entry becomes of all its writes. Those that still wait behind it are surely
// not applied.
func TestP10_WritesOfAnEntryFailTogether(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		behind := make(chan error, 1)
		answers := l.together(func() {
			s.cut(l)
			go func() {
				inFlight := func() int {
					l.writes.mu.Lock()
					defer l.writes.mu.Unlock()
					return l.writes.inFlight
				}
				for inFlight() == 0 {
					time.Sleep(time.Microsecond)
				}
				_, err := l.Write(t.Context(), time.Now(), putOf("behind", token))
				behind <- err
			}()
		}, putOf("a", token), putOf("b", token), putOf("c", token))
		for _, a := range answers {
			if !errors.Is(a.err, ErrOutcomeUnknown) {
				t.Errorf("a write of the entry: %+v, want an unknown outcome", a)
			}
		}
		if err := <-behind; !errors.Is(err, ErrNoLeader) {
			t.Errorf("the write behind them: %v, want ErrNoLeader", err)
		}
		s.connectAll()
		s.leader()
		s.sameEverywhere()
	})
}
