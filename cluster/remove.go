package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/gate"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// What a change of members can be refused with. Nothing has changed then. Test with
// errors.Is.
var (
	ErrUnknownMember = errors.New("no member has this name")
	ErrLosesQuorum   = errors.New("the rest could not form a majority of live nodes")
	// ErrRemoved is what a node is told that asks about its membership and has none
	// any more: it must be wiped to join again.
	ErrRemoved = errors.New("this node was removed from the cluster")
	// ErrHandedOver says that the member which is to be removed led, and has handed
	// leadership over: the new leader is to be asked.
	ErrHandedOver = errors.New("leadership was handed over: the new leader can do it")
)

// lockMembership waits until no other change of members runs, and takes the lock for one. So what a change has
// checked still holds when it is made. Unless there is an error, the caller must call done to unlock.
func (ms *membership) lockMembership(ctx context.Context) (done func(), err error) {
	select {
	case ms.changing <- struct{}{}:
		return func() { <-ms.changing }, nil
	case <-ctx.Done():
		return nil, ErrOverloaded
	case <-ms.life.closed.Done():
		return nil, ErrShuttingDown
	}
}

// Remove ends the membership of the node with this name. It is called on the leader;
// without force it is refused if the other voters could not go on without it
// (ErrLosesQuorum). It may be repeated: ErrUnknownMember then means that it is done.
//
// The leader does not remove itself: it hands leadership over and answers
// ErrHandedOver. Raft could commit its own removal and step down, but then nobody
// leads until an election timeout has passed, and the second step below is left to
// whoever wins.
func (n *Node) Remove(ctx context.Context, name string, force bool) error {
	return n.members.Remove(ctx, name, force)
}

// Raft forgets it first, and the state then, so that a removal which broke off in
// between still has the name that it is finished by: by a repetition, or by a leader
// that finds it so (tendMembers).
func (ms *membership) Remove(ctx context.Context, name string, force bool) error {
	done, err := ms.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer done()
	var node *fsmpb.Node
	if _, err := ms.read(ctx, func(s *fsm.State) { node, _ = s.Node(name) }); err != nil {
		return err // a read: nothing has happened
	}
	mb := ms.life.member.Load()
	if node == nil {
		return ErrUnknownMember
	}
	if err := ms.mayRemove(ctx, mb, node.Id, force); err != nil {
		return err
	}
	if node.Id == ms.identity.get().ID {
		switch err := ms.transfers.handOverToAny(ctx, mb); {
		case errors.Is(err, ErrOutcomeUnknown):
			return ErrNoLeader // somebody leads or will, and nobody has been removed
		case err != nil:
			return err
		}
		return ErrHandedOver
	}
	if _, member := mb.server(node.Id); member {
		ms.cfg.Logger.Info("removing a member", "name", name, "id", node.Id, "forced", force)
		if err := awaitRaft(ctx, ms.life.closed.Done(), mb.raft.RemoveServer(raft.ServerID(node.Id), 0, gate.Bound)); err != nil {
			return err
		}
	}
	return ms.removeRecord(ctx, node)
}

// removeRecord takes a node that Raft does not have any more out of the state.
func (ms *membership) removeRecord(ctx context.Context, node *fsmpb.Node) error {
	c := &fsmpb.Command{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: node.Name, Id: node.Id}}}
	// Refused only if another incarnation has the name by now, so this one is gone.
	if _, err := ms.propose(ctx, time.Now(), c); err != nil {
		return fmt.Errorf("%w: raft has removed it, its record is still there: %w", ErrOutcomeUnknown, err)
	}
	return nil
}

// mayRemove says whether the other voters can go on without a node, if it has a vote.
// What commits its removal is already the majority of the rest.
func (ms *membership) mayRemove(ctx context.Context, mb *member, id string, force bool) error {
	if s, ok := mb.server(id); !ok || s.Suffrage != raft.Voter {
		return nil
	}
	voters, up := 0, 0
	ms.roster.aliveVoters(ctx, mb, func(alive map[string]Member) bool {
		voters, up = mb.countVoters(id, func(other raft.ServerID) bool { return alive[string(other)].Voter })
		return force || voters == 0 || up >= voters/2+1
	})
	switch {
	case voters == 0:
		return fmt.Errorf("%w: it is the last voter, which not even --force removes. Let another node join first, or stop this one to end the cluster", ErrLosesQuorum)
	case up < voters/2+1 && !force:
		return fmt.Errorf("%w: of the %d other voters %d are up. Bring the others back first; --force removes it anyway, which may stop the cluster", ErrLosesQuorum, voters, up)
	}
	return nil
}

// finishRemovals takes nodes out of the state that Raft does not have: a removal broke
// off, or a join, and then the node asks again. No change of the members is under
// way, and all earlier ones have been committed, since this leader is ready.
func (ms *membership) finishRemovals(ctx context.Context, mb *member) {
	for _, node := range ms.machine.Members() {
		if _, ok := mb.server(node.Id); ok {
			continue
		}
		if err := ms.removeRecord(ctx, node); err != nil {
			ms.cfg.Logger.Warn("finishing the removal of a member failed", "name", node.Name, "error", err)
			return
		}
		ms.cfg.Logger.Info("finished the removal of a member", "name", node.Name, "id", node.Id)
	}
}

// errRemovedSelf is what a removed node answers; the others have a leader.
var errRemovedSelf = fmt.Errorf("%w: this node was removed from its cluster: wipe its data directory, and it joins again as a new member", ErrNoLeader)

// leave stops Raft on a node that was removed, so that it neither stands for election nor votes.
// The node keeps its data, and answers requests only with the reason.
func (rg *registrar) leave(mb *member) {
	rg.life.removed.Store(true)
	if rg.identity.dir != nil {
		if err := rg.identity.update(func(id *datadir.Identity) { id.Removed = true }); err != nil {
			rg.cfg.Logger.Error("storing that this node was removed failed; it will ask again when it is restarted", "error", err)
		}
	}
	rg.logRemoved()
	rg.machine.Feed.End(ErrNoLeader)
	if err := mb.raft.Shutdown().Error(); err != nil {
		rg.cfg.Logger.Error("stopping Raft failed", "error", err)
	}
}

// Correct is Join for a node that has been a member before. It never makes it one again: ErrRemoved
// says for certain that it was removed.
func (n *Node) Correct(ctx context.Context, node *fsmpb.Node) error {
	return n.members.admit(ctx, node, n.members.correct)
}

func (ms *membership) correct(ctx context.Context, mb *member, node *fsmpb.Node) error {
	if ms.life.stopped() {
		return ErrNoLeader
	}
	if _, ok := mb.server(node.Id); ok {
		return ms.joinNow(ctx, mb, node)
	}
	// An entry that is committed after this look proves that this node led, and that
	// the removal it saw is committed. The second look is for a leader that lost a
	// removal with its leadership and led again.
	if _, err := ms.propose(ctx, time.Now(), ms.machine.Tick()); err != nil {
		return ErrNoLeader // a Tick changes nothing, so this is no lie
	}
	if _, ok := mb.server(node.Id); ok {
		return ErrNoLeader
	}
	return ErrRemoved
}

// logRemoved says in the log what to do with a node that was removed.
func (rg *registrar) logRemoved() {
	id := rg.identity.get()
	rg.cfg.Logger.Error("this node was removed from its cluster and takes no part in it any more: "+
		"stop it, or wipe its data directory, and it joins again as a new member", "cluster", id.ClusterID, "name", id.Name, "id", id.ID)
}
