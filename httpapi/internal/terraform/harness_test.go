package terraform

import (
	"bytes"
	"context"
	"encoding/base64"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/memcluster"
)

const name = "tf/a"

// A leader is a Backend on a node whose writes a test can interrupt. Several can share a cluster.
type leader struct {
	*memcluster.Node
	t       *testing.T
	backend *Backend
	caller  *service.Caller
	q       Request

	onWrite func(w *fsmpb.Write, apply func()) (err error) // nil: every write is applied
	tooOld  error                                          // what CheckUnderstood returns
}

func (l *leader) CheckUnderstood(uint32) error { return l.tooOld }

func newLeader(t *testing.T, c *memcluster.Cluster) *leader {
	if c == nil {
		c = memcluster.New()
		t.Cleanup(c.Close)
	}
	limits, log := service.DefaultLimits(), hclog.NewNullLogger()
	l := &leader{Node: c.Node("n1"), t: t, caller: &service.Caller{Authorizer: service.NewAuthorizer(nil, log)}, q: Request{Attempt: service.Attempt{AtLeader: true}, Name: name}}
	l.backend = New(l, service.New(l, &limits, log), l.caller.Authorizer, &limits, log, func() {})
	t.Cleanup(l.backend.Close)
	return l
}

func (l *leader) Write(ctx context.Context, received time.Time, w *fsmpb.Write) (r cluster.Reply[*fsmpb.Outcome], err error) {
	apply := func() { r, _ = l.Node.Write(ctx, received, w) }
	if l.onWrite == nil {
		apply()
	} else {
		err = l.onWrite(w, apply)
	}
	return r, err
}

// failFrom lets so many writes through, and then fails all. The first that fails may still be applied.
func (l *leader) failFrom(writes int, applied bool) {
	l.onWrite = func(_ *fsmpb.Write, apply func()) error {
		if writes--; writes >= 0 || writes == -1 && applied {
			apply()
		}
		if writes < 0 {
			return cluster.ErrOutcomeUnknown
		}
		return nil
	}
}

func (l *leader) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// lock ends the last lock, and takes one.
func (l *leader) lock(id string) {
	l.t.Helper()
	_, err := l.backend.Unlock(l.t.Context(), l.caller, l.q, "", nil)
	l.must(err)
	_, err = l.backend.Lock(l.t.Context(), l.caller, l.q, &wire.TerraformLock{ID: id, Who: "w"}, nil, 3_600_000)
	l.must(err)
}

func (l *leader) put(id string, state []byte) error {
	_, err := l.backend.Put(l.t.Context(), l.caller, l.q, id, state)
	return err
}

func (l *leader) run(id string, state []byte) {
	l.t.Helper()
	l.lock(id)
	l.must(l.put(id, state))
}

// runPlain is like run, but stores a plain state.
func (l *leader) runPlain(id string, state []byte) {
	l.t.Helper()
	l.lock(id)
	var inv *inventory
	l.See(func(s *fsm.State) { inv = takeInventory(s, name) })
	u, err := newUpload(writer{l.q, l.backend, l.caller, l.holder().Token}, inv)
	l.must(err)
	for at := 0; at <= len(state); at += plainPartBytes {
		l.must(u.add(l.t.Context(), state[at:min(at+plainPartBytes, len(state))]))
	}
	l.byHand(u.commitOps(plainType)...)
}

func (l *leader) get(back int) ([]byte, error) {
	r, err := l.backend.Get(l.t.Context(), l.caller, l.q, back)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = l.backend.Send(l.t.Context(), &b, r.Value, false, nil)
	return b.Bytes(), err
}

// want checks all states, the newest first.
func (l *leader) want(states ...[]byte) {
	l.t.Helper()
	for back, want := range states {
		if got, err := l.get(back); err != nil || !bytes.Equal(got, want) {
			l.t.Fatalf("back=%d: got %d bytes (%.12q), %v; want %d bytes (%.12q)", back, len(got), got, err, len(want), want)
		}
	}
	if _, err := l.get(len(states)); codeOf(err) != wire.CodeNotFound {
		l.t.Fatalf("back=%d: got %v, want no state", len(states), err)
	}
}

func (l *leader) keys() (keys []*fsm.Key) {
	l.See(func(s *fsm.State) { keys, _ = s.Keys(prefix, "", 10_000) })
	return keys
}

// leftovers counts the keys that are no part of a state that can be read.
func (l *leader) leftovers() int {
	n := len(l.keys())
	l.See(func(s *fsm.State) {
		for _, head := range runsOf(s, name) {
			state, err := collectParts(s, head)
			l.must(err)
			n -= len(state.parts)
		}
		if stored(s, name, name+lastKey) != nil {
			n--
		}
	})
	return n
}

func (l *leader) holder() (h *fsm.Holder) {
	l.See(func(s *fsm.State) { h = s.LastHolder(name) })
	return h
}

// byHand writes as the holder of the lock could with the API for keys.
func (l *leader) byHand(ops ...*fsmpb.WriteOp) {
	l.t.Helper()
	_, err := writer{l.q, l.backend, l.caller, l.holder().Token}.write(l.t.Context(), ops...)
	l.must(err)
}

// random is a state that does not compress.
func random(seed byte, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

// encrypted is a state like OpenTofu's, of a plain one with this size.
func encrypted(seed byte, size int) []byte {
	return append(base64.StdEncoding.AppendEncode([]byte(`{"encrypted_data":"`), random(seed, size)), `"}`...)
}
