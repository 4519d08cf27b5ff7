package copies

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm/fsmpb"
	"fencepost/internal/peers"
)

// This file has the checks that the leader makes before it changes a member's record, above all when the member
// has moved to new addresses. The member proves the addresses by answering at them, and must not be a copy:
// another process with the member's id, on a copied data directory.
//
// The checks use two kinds of answer: a peers.Status from the member's API, and a process from a probe of its Raft
// address. Both have the field Boot, a random id that is new at each start, and so tells twins apart. A copy of a
// follower is refused with ErrNameInUse, unless it may take the place of a member that no longer answers (locate.go).
// twinEvidence returns the reason for such a refusal as text.

const (
	// catchUpTimeout is how long the leader waits for a moved node to catch up, within one request to record that node.
	// After that, the node has to retry.
	catchUpTimeout = 2 * time.Second
	// catchUpPollEvery is how often a node's progress is checked during such a wait.
	catchUpPollEvery = 50 * time.Millisecond
)

// These errors refuse a change of a member's record. Nothing has changed then.
var (
	// ErrUnproven means that a member did not answer at the addresses that were to be recorded for it.
	ErrUnproven = errors.New("the member itself does not answer at these addresses")
	// ErrNameInUse means that another running member has the name or Raft address of the node that wants to join.
	ErrNameInUse = errors.New("another member has this name or Raft address")
	// ErrCatchingUp means that the node has not applied all that the cluster has committed.
	ErrCatchingUp = errors.New("this node is still catching up with the log")
)

// Prover makes the leader's checks of a member's addresses.
type Prover struct {
	copies  *Guard
	locator *Locator
	machine *machine.Machine
	peers   *peers.Client
}

// NewProver returns the prover of the node that locator belongs to. It calls the members' APIs through client.
func NewProver(locator *Locator, state *machine.Machine, client *peers.Client) *Prover {
	return &Prover{copies: locator.copies, locator: locator, machine: state, peers: client}
}

// ProveAddresses allows a change of a member's record only if the member answers at the new addresses, no other
// process has a better claim to its id, and it has caught up. Wrong addresses for two of three nodes would leave the
// cluster without a leader for good, and an outdated copy would lose writes (P9). A node that is not a member yet needs
// no proof here, because it gets no vote until it answers (see promote in package cluster).
//
// It is called on the leader, before the lock for changes of members is taken, because a probe of a dead address may
// take long to time out.
func (pv *Prover) ProveAddresses(ctx context.Context, node *fsmpb.Node) error {
	mb := pv.copies.life.Member()
	if mb == nil || mb.Raft.State() != raft.Leader {
		return lifecycle.ErrNoLeader
	}
	server, isMember := mb.Server(node.Id)
	switch {
	case !isMember || pv.machine.HasRecord(node) && string(server.Address) == node.RaftAddr: // new, or unchanged
		return nil
	case node.Id == pv.copies.identity.Get().ID:
		return pv.proveLeaderAddresses(ctx, mb, server, node)
	}
	// The result sets or clears the member's notice: a warning that the status shows for a while.
	err := pv.proveFollowerAddresses(ctx, mb, server, node)
	switch {
	case err == nil:
		pv.copies.notices.clear(node.Id)
	case errors.Is(err, ErrNameInUse):
		pv.copies.notices.set(node.Id, copyNotice(raft.ServerAddress(node.RaftAddr)))
	case ctx.Err() == nil:
		pv.copies.notices.set(node.Id, AddressNotice(node.HttpAddr, node.RaftAddr, err))
	}
	return err
}

// AddressNotice returns the warning that the status shows for a member whose addresses were refused.
func AddressNotice(httpAddr, raftAddr string, why error) string {
	return fmt.Sprintf("its addresses %s and %s are not recorded: %v. Check its --advertise-http and --advertise-raft", httpAddr, raftAddr, why)
}

// proveFollowerAddresses is ProveAddresses for a member other than this leader. server is the member's current entry in
// Raft's configuration, and node is the record that it asks for.
func (pv *Prover) proveFollowerAddresses(ctx context.Context, mb *lifecycle.Member, server raft.Server, node *fsmpb.Node) error {
	at := raft.ServerAddress(node.RaftAddr)
	// If the Raft address is unchanged, only probe it. Otherwise locate probes the old address too, chooses the
	// speaker among the processes that answer, and sets a route to it.
	var found location
	if at == server.Address {
		found = pv.locator.probeAll(ctx, mb, server.ID, []raft.ServerAddress{at})
	} else {
		found = pv.locator.locate(ctx, mb, server, at)
	}
	requester, err := found.answerAt(at)
	switch {
	case err != nil:
		return fmt.Errorf("%w: Raft at %s: %w", ErrUnproven, at, err)
	case found.outdatedCopy != nil:
		return fmt.Errorf("%w: %w. It takes over once the member has been silent for %s", ErrNameInUse, found.outdatedCopy, takeOverAfter)
	case found.speaker != nil && !found.speaker.is(requester): // a twin has the better claim
		return fmt.Errorf("%w: %s", ErrNameInUse, twinEvidence(found.speaker.at))
	}
	status, err := pv.CheckAPIAnswers(ctx, node)
	if err != nil {
		return err
	}
	if at == server.Address {
		return checkSameProcess(status, requester)
	}
	return pv.awaitCatchUp(ctx, node, status)
}

// CheckAPIAnswers checks that the API at node.HttpAddr describes itself as that node, and returns its answer.
func (pv *Prover) CheckAPIAnswers(ctx context.Context, node *fsmpb.Node) (peers.Status, error) {
	status, err := pv.peers.Status(ctx, pv.copies.cfg.URL(node.HttpAddr))
	if err != nil {
		return status, fmt.Errorf("%w: %w", ErrUnproven, err)
	}
	return status, checkDescribes(status, node)
}

// checkDescribes returns ErrUnproven unless status has the id, name and addresses of node.
func checkDescribes(status peers.Status, node *fsmpb.Node) error {
	if status.ID != node.Id || status.Name != node.Name || status.RaftAddr != node.RaftAddr || status.HTTPAddr != node.HttpAddr {
		return fmt.Errorf("%w: node %s at %s has the Raft address %s", ErrUnproven, status.Name, status.HTTPAddr, status.RaftAddr)
	}
	return nil
}

// checkSameProcess checks that one and the same process has answered at the node's API (atAPI) and at its Raft address
// (atRaft). It refuses a copy that advertises the member's Raft address, but has an API address of its own.
func checkSameProcess(atAPI peers.Status, atRaft process) error {
	if atAPI.Boot != atRaft.Boot {
		return fmt.Errorf("%w: %s", ErrNameInUse, twinEvidence(atRaft.at))
	}
	return nil
}

// awaitCatchUp waits until a member at a new Raft address has applied everything that this leader has applied now.
// The entries reach it through the route that locate has set. status is the member's latest answer. After
// catchUpTimeout, it returns ErrCatchingUp.
func (pv *Prover) awaitCatchUp(ctx context.Context, node *fsmpb.Node, status peers.Status) (err error) {
	target := pv.machine.Index.Load()
	for began := time.Now(); status.Index < target; {
		if time.Since(began) >= catchUpTimeout || !await.Sleep(ctx, catchUpPollEvery) {
			return fmt.Errorf("%w: it has applied entry %d of %d", ErrCatchingUp, status.Index, target)
		}
		if status, err = pv.CheckAPIAnswers(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// proveLeaderAddresses is ProveAddresses for the leader itself. It checks that its new addresses lead to this process.
// Only the followers can tell whether they also work from other machines.
func (pv *Prover) proveLeaderAddresses(ctx context.Context, mb *lifecycle.Member, server raft.Server, node *fsmpb.Node) error {
	id, cfg := pv.copies.identity.Get(), pv.copies.cfg
	own := peers.Status{Name: id.Name, ID: id.ID, RaftAddr: cfg.RaftAddr, HTTPAddr: cfg.HTTPAddr, Boot: pv.copies.boot}
	if err := checkDescribes(own, node); err != nil {
		pv.noteOwnCopy(ctx, mb, server.ID, raft.ServerAddress(node.RaftAddr))
		return err
	}
	// In a cluster of one, no other member can prove these addresses, and none depends on them.
	if len(mb.Configuration().Servers) == 1 {
		return nil
	}
	if pv.machine.Member(node.Id).GetHttpAddr() != node.HttpAddr {
		status, err := pv.CheckAPIAnswers(ctx, node)
		if err != nil {
			return err
		}
		if status.Boot != own.Boot {
			return fmt.Errorf("%w: a copy of this node answers at %s", ErrUnproven, node.HttpAddr)
		}
	}
	if string(server.Address) == node.RaftAddr {
		return nil
	}
	p, err := pv.copies.probe(ctx, mb, server.ID, raft.ServerAddress(node.RaftAddr))
	switch {
	case err != nil:
		return fmt.Errorf("%w: Raft at %s: %w", ErrUnproven, node.RaftAddr, err)
	case p.Boot != own.Boot:
		return fmt.Errorf("%w: a copy of this node answers at %s", ErrUnproven, node.RaftAddr)
	}
	return nil
}

// noteOwnCopy warns in the status if another process with this leader's id answers at a Raft address. Without such an
// answer, the request that named the address may be a late one of this node itself, from before a move.
func (pv *Prover) noteOwnCopy(ctx context.Context, mb *lifecycle.Member, id raft.ServerID, at raft.ServerAddress) {
	// The note is empty. With this process's boot id in it, the copy would report this leader as its copy.
	p, err := sendProbe(ctx, mb, id, at, probeNote{})
	if err == nil && p.Boot != pv.copies.boot {
		pv.copies.notices.set(string(id), copyNotice(at))
	}
}

// CheckRaftAnswers checks that the node at a Raft address has this id.
func (pv *Prover) CheckRaftAnswers(mb *lifecycle.Member, id raft.ServerID, at raft.ServerAddress) error {
	if err := mb.Transport.Identify(id, at); err != nil {
		return fmt.Errorf("%w: Raft at %s: %w", ErrUnproven, at, err)
	}
	return nil
}
