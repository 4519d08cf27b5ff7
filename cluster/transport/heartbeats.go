package transport

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// heartbeatFilter decides which heartbeats are handled outside of Raft's main goroutine, so
// that a follower answers them even while its disk is slow: only those that change nothing but
// the time of the last contact. Raft v1.7.3 also lets others through, which raise the term
// (hashicorp/raft#695). Under a leader its next entry would then be of a term that another node
// leads, and a candidate could win a term in which nobody voted for it.
type heartbeatFilter struct {
	termLimiter
	inbox  chan raft.RPC
	closed chan struct{}
	once   *sync.Once
	node   Node
	router *router

	commits *leaderCommits
	waited  *atomic.Int64 // ns that overlapping appends have waited in a row

	installing chan struct{} // holds one while Raft installs a snapshot
}

func newHeartbeatFilter(t termLimiter, r *router, n Node) heartbeatFilter {
	f := heartbeatFilter{t, make(chan raft.RPC), make(chan struct{}), new(sync.Once), n, r, new(leaderCommits), new(atomic.Int64), make(chan struct{}, 1)}
	go func() {
		for {
			select {
			case rpc := <-t.Consumer():
				f.pass(rpc)
			case <-f.closed:
				return
			}
		}
	}()
	return f
}

// pass gives a message to Raft's main goroutine.
func (f heartbeatFilter) pass(rpc raft.RPC) {
	if err := f.check(rpc.Command); err != nil {
		rpc.Respond(nil, err)
		return
	}
	f.router.noteCandidate(rpc.Command)
	if f.router.answerProbe(rpc) || f.router.answerOwn(rpc) {
		return
	}
	f.router.admit(rpc, f.passAdmitted)
}

func (f heartbeatFilter) passAdmitted(rpc raft.RPC) {
	var ownTerm uint64
	if r := f.node.runningRaft(); r != nil {
		ownTerm = r.CurrentTerm()
	}
	f.commits.note(rpc.Command, ownTerm)
	if f.node.Raft == nil {
		f.deliver(f.markedIfCopy(f.withIdleTimeout(rpc)))
		return
	}
	r := f.awaitRaft()
	if r == nil {
		return
	}
	switch q := rpc.Command.(type) {
	case *raft.InstallSnapshotRequest:
		f.passSnapshot(r, rpc, q)
	case *raft.TimeoutNowRequest:
		f.passTimeoutNow(r, rpc, q)
	default:
		rpc.Command = adjust(r, q, f.deliver)
		f.deliver(f.markedIfCopy(rpc))
	}
}

func (f heartbeatFilter) withIdleTimeout(rpc raft.RPC) raft.RPC {
	if rpc.Reader == nil || f.node.SnapshotIdle == 0 {
		return rpc
	}
	return withIdleTimeout(rpc, f.node.SnapshotIdle, f.closed)
}

func (f heartbeatFilter) deliver(rpc raft.RPC) {
	if isOverlapping(rpc.Command) {
		f.deliverOverlapping(rpc)
		return
	}
	select {
	case f.inbox <- rpc:
		f.waited.Store(0)
	case <-f.closed:
	}
}

func (f heartbeatFilter) Consumer() <-chan raft.RPC { return f.inbox }

func (f heartbeatFilter) SetHeartbeatHandler(handle func(raft.RPC)) {
	f.Network.SetHeartbeatHandler(func(rpc raft.RPC) {
		if f.router.answerOwn(rpc) {
			return
		}
		a, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if !ok || !f.node.HandleHeartbeat(a.Term, func() { f.answerHeartbeat(f.markedIfCopy(rpc), handle) }) {
			f.pass(rpc)
		}
	})
}

func (f heartbeatFilter) Close() error {
	f.once.Do(func() { close(f.closed) })
	return f.Network.Close()
}
