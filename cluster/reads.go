package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
)

// reader answers linearizable reads.
type reader struct {
	life    *lifecycle
	machine *machine.Machine
	lead    *leadership
	timeout time.Duration
}

// Read runs see on the applied state. see must not block; records that it takes
// from the state are immutable and may be kept. What it saw counts only
// if Read returns no error.
//
// A linearizable read first reads and then proves, with a quorum that answers
// to a question asked after the read, that this node was still the leader. A
// stale read proves nothing and says how old it may be.
func (n *Node) Read(ctx context.Context, stale bool, see func(*fsm.State)) (ReadInfo, error) {
	if !stale {
		return n.reader.read(ctx, see)
	}
	if err := n.life.whyStopped(); err != nil {
		return ReadInfo{}, err
	}
	lag := n.report.lag() // first: the state can only get newer
	info := n.reader.look(see)
	info.Lag = lag
	return info, nil
}

func (q *reader) read(ctx context.Context, see func(*fsm.State)) (ReadInfo, error) {
	if q.life.closing.Load() {
		return ReadInfo{}, ErrShuttingDown
	}
	mb := q.life.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader {
		return ReadInfo{}, ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	term, err := q.lead.awaitReady(ctx)
	if err != nil {
		return ReadInfo{}, err
	}
	info := q.look(see)
	if err := mb.transport.ConfirmLeader(ctx, term); err != nil {
		return ReadInfo{}, ErrNoLeader // a read changes nothing, so this is no lie
	}
	return info, nil
}

// look reads the state that is applied here, which may be old.
func (q *reader) look(see func(*fsm.State)) ReadInfo {
	var info ReadInfo
	q.machine.View(func(s *fsm.State) {
		info.Index = s.Index()
		see(s)
	})
	return info
}
