package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/internal/batch"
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

// A caller who leaves before the entry is made takes the write along; the others are done.
func TestP10_AWithdrawnWriteIsNotInTheEntry(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		left := make(chan error, 1)
		before := l.proposer.inFlightBytes.Load()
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
		if now := l.proposer.inFlightBytes.Load(); now != before {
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
			if got := repeat(name, batch.KeyOf(entry, i)); got != done.Index {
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
				for l.proposer.atRaft.Load() == 0 {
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
