package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
)

// reader answers linearizable reads.
type reader struct {
	life    *lifecycle.Phase
	machine *machine.Machine
	lead    *leadership
	timeout time.Duration // bounds the wait for readiness and for the confirmation together
}

// Read calls visit with the applied state. visit must not block. The records that it takes from the state are
// immutable, and may be kept. What visit saw is valid only if Read returns no error.
//
// A linearizable read first reads the state, and then confirms that this node was still the leader: a majority
// must accept messages that were sent after the read. A stale read confirms nothing, and reports in ReadInfo.Lag
// how old the state may be.
func (n *Node) Read(ctx context.Context, stale bool, visit func(*fsm.State)) (ReadInfo, error) {
	if !stale {
		return n.reader.read(ctx, visit)
	}
	if err := n.life.WhyStopped(); err != nil { // the node was removed, or a recovery has replaced its cluster
		return ReadInfo{}, err
	}
	lag := n.report.lag() // measured before the read, because the state can only get newer
	info := n.reader.readLocal(visit)
	info.Lag = lag
	return info, nil
}

// read performs a linearizable read.
func (q *reader) read(ctx context.Context, visit func(*fsm.State)) (ReadInfo, error) {
	if q.life.Closing() {
		return ReadInfo{}, ErrShuttingDown
	}
	mb := q.life.Member()
	if mb == nil || mb.Raft.State() != raft.Leader {
		return ReadInfo{}, ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	term, err := q.lead.awaitReady(ctx)
	if err != nil {
		return ReadInfo{}, err
	}
	info := q.readLocal(visit)
	if err := mb.Transport.ConfirmLeader(ctx, term); err != nil {
		return ReadInfo{}, ErrNoLeader // a read changes nothing, so its outcome is never unknown
	}
	return info, nil
}

// readLocal calls visit with the state that this node has applied, which may be outdated.
func (q *reader) readLocal(visit func(*fsm.State)) ReadInfo {
	var info ReadInfo
	q.machine.View(func(s *fsm.State) {
		info.Index = s.Index()
		visit(s)
	})
	return info
}
