package replay

import (
	"context"
	"slices"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/memcluster"
)

// node keeps its log, and cancels waits that nobody is there for any more.
type node struct {
	*memcluster.Node
	log []check.Entry

	mu   sync.Mutex // guards next and its writes
	next *sharedEntry
}

// A sharedEntry has the writes of ten milliseconds.
type sharedEntry struct {
	writes []*fsmpb.Write
	reply  cluster.Reply[*fsmpb.Outcome]
	done   chan struct{}
}

func newNode() *node {
	c, n := memcluster.New(), &node{}
	c.Log = func(index uint64, cmd *fsmpb.Command) {
		n.log = append(n.log, check.Entry{Index: index, Term: 1, Command: cmd})
	}
	n.Node = c.Node("n")
	return n
}

func (n *node) Acquire(ctx context.Context, received time.Time, a *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	r, err := n.Node.Acquire(ctx, received, a, options)
	if err == nil {
		return r, nil
	}
	var attempt uint64
	var queued bool
	n.See(func(s *fsm.State) { attempt, queued, _ = s.Attempt(a.Principal, a.Request) })
	if queued {
		n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: &fsmpb.Cancel{Name: a.Name, Principal: a.Principal, Request: a.Request, Attempt: attempt}}})
	}
	return r, err
}

// Write lets those share an entry that name no key of each other.
func (n *node) Write(_ context.Context, _ time.Time, w *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
	n.mu.Lock()
	if n.next == nil || n.next.names(w) {
		e := &sharedEntry{done: make(chan struct{})}
		n.next = e
		time.AfterFunc(10*time.Millisecond, func() { n.apply(e) })
	}
	e, i := n.next, len(n.next.writes)
	e.writes = append(e.writes, w)
	n.mu.Unlock()
	<-e.done
	reply := e.reply
	reply.Outcome = reply.Outcome.Writes[i]
	return reply, nil
}

func (e *sharedEntry) names(w *fsmpb.Write) bool {
	return slices.ContainsFunc(e.writes, func(other *fsmpb.Write) bool {
		return slices.ContainsFunc(other.Ops, func(a *fsmpb.WriteOp) bool {
			return slices.ContainsFunc(w.Ops, func(b *fsmpb.WriteOp) bool { return a.Key == b.Key })
		})
	})
}

func (n *node) apply(e *sharedEntry) {
	n.mu.Lock()
	if n.next == e {
		n.next = nil
	}
	n.mu.Unlock()
	e.reply = n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: &fsmpb.Writes{Writes: e.writes}}})
	close(e.done)
}
