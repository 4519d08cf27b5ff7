package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
)

// readBound is how long a linearizable read goes on trying to prove itself.
const readBound = 2 * time.Second

var errNotProven = errors.New("leadership could not be confirmed")

// reader answers linearizable reads.
type reader struct {
	life    *lifecycle
	machine *machine.Machine
	lead    *leadership
	propose proposeFunc
}

// Read runs see on the applied state. see must not block; records that it takes
// from the state are immutable and may be kept. It may be called several times:
// only the last one counts.
//
// A linearizable read first reads and then proves, with a quorum that answers
// to a question asked after the read, that this node was still the leader. A
// stale read proves nothing and says how old it may be.
func (n *Node) Read(ctx context.Context, stale bool, see func(*fsm.State)) (ReadInfo, error) {
	if !stale {
		return n.reader.read(ctx, see)
	}
	if n.life.removed.Load() {
		return ReadInfo{}, errRemovedSelf
	}
	caughtUp := n.report.caughtUp()
	info := n.reader.look(see)
	info.Lag = n.report.Status().LastContact
	if !caughtUp {
		info.Lag = time.Since(n.report.started) // contact with the leader says nothing of this state yet
	}
	return info, nil
}

func (q *reader) read(ctx context.Context, see func(*fsm.State)) (ReadInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, readBound)
	defer cancel()
	for {
		info, err := q.tryRead(ctx, see)
		if err == nil || !errors.Is(err, errNotProven) {
			return info, err
		}
		if ctx.Err() != nil {
			return info, ErrNoLeader // a read changes nothing, so this is no lie
		}
	}
}

// tryRead makes one attempt; errNotProven says that another may succeed.
func (q *reader) tryRead(ctx context.Context, see func(*fsm.State)) (ReadInfo, error) {
	if q.life.closing.Load() {
		return ReadInfo{}, ErrShuttingDown
	}
	mb := q.life.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader {
		return ReadInfo{}, ErrNoLeader
	}
	term, err := q.lead.awaitReady(ctx)
	if err != nil {
		return ReadInfo{}, err
	}
	if mb.hasNonvoters() || q.lead.handOverTerm.Load() == term {
		// Raft counts their answers when it confirms leadership, so the read
		// goes through the log; also after a transfer, see handOverTo.
		if _, err := q.propose(ctx, time.Now(), q.machine.Tick()); err != nil {
			if errors.Is(err, ErrOutcomeUnknown) {
				err = errNotProven
			}
			return ReadInfo{}, err
		}
		return q.look(see), nil
	}
	info := q.look(see)
	if err := q.lead.confirmations.confirm(ctx, q.life.closed); err != nil {
		return ReadInfo{}, err
	}
	if !q.lead.pauses.running() {
		// The answers may have been on their way before a pause in which
		// others elected a leader.
		q.lead.dropReady()
		return ReadInfo{}, errNotProven
	}
	if q.lead.ready.term() != term || mb.raft.CurrentTerm() != term || mb.hasNonvoters() || q.lead.handOverTerm.Load() == term {
		return ReadInfo{}, errNotProven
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
