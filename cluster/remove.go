package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// These errors refuse a change of members. Nothing has changed then. Test for them with errors.Is.
var (
	ErrUnknownMember = errors.New("no member has this name")
	ErrLosesQuorum   = errors.New("the rest could not form a majority of live nodes")
	// ErrRemoved answers a node that asks to update its record, but is no longer a member. It must be wiped to
	// join again.
	ErrRemoved = errors.New("this node was removed from the cluster")
	// ErrHandedOver means that the member to be removed was the leader, and has handed leadership over. The
	// caller should send the request again, to the new leader.
	ErrHandedOver = errors.New("leadership was handed over: the new leader can do it")
)

// lockMembership waits until no other change of members runs, and takes the lock for one. So what a change has
// checked still holds when it is made. Unless there is an error, the caller must call unlock.
func (ms *membership) lockMembership(ctx context.Context) (unlock func(), err error) {
	select {
	case ms.changing <- struct{}{}:
		return func() { <-ms.changing }, nil
	case <-ctx.Done():
		return nil, ErrOverloaded // nothing has changed, so the caller may retry
	case <-ms.life.Closed.Done():
		return nil, ErrShuttingDown
	}
}

// Remove removes the member with this name from the cluster. It is called on the leader. Unless force is set, it
// returns ErrLosesQuorum if too few of the other voters are up to form a majority. It is safe to retry:
// ErrUnknownMember then means that the removal is complete.
//
// The leader does not remove itself, but hands leadership over and returns ErrHandedOver. If it did remove itself,
// Raft would step down, nobody would lead until an election timeout had passed, and the member record would be left
// for the next leader to delete.
func (n *Node) Remove(ctx context.Context, name string, force bool) error {
	return n.members.Remove(ctx, name, force)
}

// Remove removes the node from the Raft configuration, and then deletes its record from the state. The record
// maps the node's name to its Raft id, so if Remove is interrupted between the steps, a retry can still find the
// node. Without a retry, the leader's maintainMembers loop deletes the leftover record.
func (ms *membership) Remove(ctx context.Context, name string, force bool) error {
	unlock, err := ms.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	var node *fsmpb.Node
	if _, err := ms.read(ctx, func(s *fsm.State) { node, _ = s.Node(name) }); err != nil {
		return err // only a read has failed, so nothing has changed
	}
	mb := ms.life.Member()
	if node == nil {
		return ErrUnknownMember
	}
	if err := ms.mayRemove(ctx, mb, node.Id, force); err != nil {
		return err
	}
	if node.Id == ms.identity.Get().ID {
		switch err := ms.transfers.handOverToAny(ctx, mb); {
		case errors.Is(err, ErrOutcomeUnknown):
			return ErrNoLeader // the hand-over's outcome is unknown, but definitely no member was removed
		case err != nil:
			return err
		}
		return ErrHandedOver
	}
	if _, isMember := mb.Server(node.Id); isMember {
		ms.cfg.Logger.Info("removing a member", "name", name, "id", node.Id, "forced", force)
		if err := awaitRaftOrClose(ctx, ms.life.Closed.Done(), mb.Raft.RemoveServer(raft.ServerID(node.Id), anyConfiguration, gate.Bound)); err != nil {
			return err
		}
	}
	return ms.removeRecord(ctx, node)
}

// removeRecord deletes the member record of a node that is no longer in Raft's configuration.
func (ms *membership) removeRecord(ctx context.Context, node *fsmpb.Node) error {
	c := &fsmpb.Command{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: node.Name, Id: node.Id}}}
	// The outcome is ignored. The command is refused only if this record is already deleted, or a node with
	// another id has taken the name.
	if _, err := ms.propose(ctx, time.Now(), c); err != nil {
		return fmt.Errorf("%w: raft has removed it, its record is still there: %w", ErrOutcomeUnknown, err)
	}
	return nil
}

// mayRemove returns ErrLosesQuorum if the node with this id is the last voter. Unless force is set, it also does so
// if no majority of the other voters is up. The removal itself already needs that majority to commit.
func (ms *membership) mayRemove(ctx context.Context, mb *lifecycle.Member, id string, force bool) error {
	if s, ok := mb.Server(id); !ok || s.Suffrage != raft.Voter {
		return nil
	}
	voters, up := 0, 0
	// aliveVoters calls the callback with the voters that work, until it returns true or an election timeout has
	// passed. The callback counts the other voters, and those of them that are in alive.
	ms.roster.aliveVoters(ctx, mb, func(alive map[string]Member) bool {
		voters, up = mb.CountVoters(id, func(other raft.ServerID) bool { return alive[string(other)].Voter })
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

// finishRemovals deletes the member records of nodes that are not in Raft's configuration. Such a record is left
// by an interrupted removal, or by an interrupted join, which the node will retry.
//
// Deleting is safe because no change of members is in progress: the caller holds the lock, and all earlier
// changes are committed, since this leader is ready.
func (ms *membership) finishRemovals(ctx context.Context, mb *lifecycle.Member) {
	for _, node := range ms.machine.Members() {
		if _, ok := mb.Server(node.Id); ok {
			continue
		}
		if err := ms.removeRecord(ctx, node); err != nil {
			ms.cfg.Logger.Warn("finishing the removal of a member failed", "name", node.Name, "error", err)
			return
		}
		ms.cfg.Logger.Info("finished the removal of a member", "name", node.Name, "id", node.Id)
	}
}

// leave is called when this node learns that it was removed. It stops Raft, so that the node neither stands for
// election nor votes. The node keeps its data, but refuses all requests.
func (rg *registrar) leave(mb *lifecycle.Member) {
	rg.life.MarkRemoved()
	if rg.identity.Dir != nil { // a simulated node has no data directory
		if err := rg.identity.Update(func(id *datadir.Identity) { id.Removed = true }); err != nil {
			rg.cfg.Logger.Error("storing that this node was removed failed; it will ask again when it is restarted", "error", err)
		}
	}
	rg.logRemoved()
	rg.machine.Feed.End(ErrNoLeader) // closes all watches
	if err := mb.Raft.Shutdown().Error(); err != nil {
		rg.cfg.Logger.Error("stopping Raft failed", "error", err)
	}
}

// Correct updates the member record of a node that has been a member before. It makes the same checks as Join (see
// admit), but never adds the node again. ErrRemoved means that the node was definitely removed.
func (n *Node) Correct(ctx context.Context, node *fsmpb.Node) error {
	return n.members.admit(ctx, node, n.members.correct)
}

func (ms *membership) correct(ctx context.Context, mb *lifecycle.Member, node *fsmpb.Node) error {
	if ms.life.Stopped() {
		return ErrNoLeader
	}
	if _, ok := mb.Server(node.Id); ok {
		return ms.joinNow(ctx, mb, node)
	}
	// The node is not in the configuration, but its removal may not be committed yet. Committing a Tick now proves
	// that this node still leads, and that all earlier entries are committed.
	if _, err := ms.propose(ctx, time.Now(), ms.machine.Tick()); err != nil {
		return ErrNoLeader // a Tick changes no member, so the outcome is not unknown
	}
	// Check again. This node may have lost leadership before the Tick, and won it back. An uncommitted removal may
	// have been dropped in between.
	if _, ok := mb.Server(node.Id); ok {
		return ErrNoLeader
	}
	return ErrRemoved
}

// logRemoved logs that this node was removed, and what the operator should do.
func (rg *registrar) logRemoved() {
	id := rg.identity.Get()
	rg.cfg.Logger.Error("this node was removed from its cluster and takes no part in it any more: "+
		"stop it, or wipe its data directory, and it joins again as a new member", "cluster", id.ClusterID, "name", id.Name, "id", id.ID)
}
