package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/copies"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/transport"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/internal/peers"
)

// This file admits, promotes and lists members. For an existing member, Raft's AddVoter and AddNonvoter update the
// address.

const (
	// anyConfiguration makes Raft apply a change of members to whichever configuration is current.
	anyConfiguration = 0
	// activeWithin is how recently a member must have answered an append to count as running, and not as just
	// crashed.
	activeWithin = 250 * time.Millisecond
)

// These errors refuse a change of a member's record: see Node.Join. ErrCatchingUp is also a result of Node.Ready.
var (
	ErrUnproven   = copies.ErrUnproven
	ErrNameInUse  = copies.ErrNameInUse
	ErrCatchingUp = copies.ErrCatchingUp
)

// membership handles the requests that add, update and remove members, or transfer leadership. They run on the
// leader, one at a time. A change of members takes several steps, because both Raft's configuration and the
// member records in the state must change.
type membership struct {
	cfg       *Config
	identity  *lifecycle.Identity
	life      *lifecycle.Phase
	machine   *machine.Machine
	peers     peerAPI
	report    *reporter
	roster    *roster
	transfers *transfers
	prover    *copies.Prover
	propose   proposeFunc
	read      func(context.Context, func(*fsm.State)) (ReadInfo, error) // a linearizable read
	changing  chan struct{}                                             // a lock, held during a change: see lockMembership

	tooOld tooOldNodes // the nodes that were refused for their log format, for the status
}

// Join makes a node a member, or updates its member record. It is called on the leader.
//
// A node that comes back with a wiped data directory has a new id. It replaces its former identity, which is
// recognized by its name or its Raft address. Join returns ErrNameInUse if the former identity is still running.
// To replace a voter, the node must answer at its API (ErrUnproven).
//
// A member's addresses change only if it answers at the new ones (ErrUnproven), is not a copy (ErrNameInUse), and
// has caught up (ErrCatchingUp).
func (n *Node) Join(ctx context.Context, node *fsmpb.Node) error { return n.members.Join(ctx, node) }

func (ms *membership) Join(ctx context.Context, node *fsmpb.Node) error {
	return ms.admit(ctx, node, ms.joinNow)
}

// admit checks that this node leads, and that the joining node's log format and addresses are acceptable. It then
// calls change, while no other change of members can run.
func (ms *membership) admit(ctx context.Context, node *fsmpb.Node, change func(context.Context, *lifecycle.Member, *fsmpb.Node) error) error {
	if err := ms.checkFormat(ctx, node); err != nil {
		return err
	}
	if err := ms.awaitRecords(ctx); err != nil {
		return err
	}
	if err := ms.prover.ProveAddresses(ctx, node); err != nil {
		return err
	}
	unlock, err := ms.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := ms.awaitRecords(ctx); err != nil { // the term may have changed meanwhile
		return err
	}
	defer ms.recordFormat(ctx) // node may be the last member to be upgraded
	return change(ctx, ms.life.Member(), node)
}

// awaitRecords confirms with an empty linearizable read that this node leads, and has applied the member records
// of all earlier terms.
func (ms *membership) awaitRecords(ctx context.Context) error {
	_, err := ms.read(ctx, func(*fsm.State) {})
	return err
}

// joinNow carries out a Join after the checks in admit. It refuses to replace a former identity that is still
// running.
func (ms *membership) joinNow(ctx context.Context, mb *lifecycle.Member, node *fsmpb.Node) error {
	formerIDs, displaced := ms.predecessors(mb, node)
	for _, id := range formerIDs {
		// Only members get heartbeats, so AnswersHeartbeats says nothing about an id that has left the configuration.
		if _, isMember := mb.Server(id); isMember && (mb.AnswersHeartbeats(id) || ms.isStartingFounder(ctx, id)) {
			return ErrNameInUse
		}
	}
	// Before a voter is replaced, check that the joining node still answers under this id. Suppose that it asked to
	// join, was wiped again, and has since become a voter under a newer id. Its delayed first request must not remove
	// that voter.
	if slices.ContainsFunc(formerIDs, mb.Votes) {
		if _, err := ms.prover.CheckAPIAnswers(ctx, node); err != nil {
			return err
		}
	}
	// steps counts the committed steps. After the first, an error must not claim that nothing has changed (P10).
	steps := 0
	if displaced.ID != "" {
		if err := ms.displace(ctx, mb, node, displaced); err != nil {
			return err
		}
		steps++
	}
	err := ms.joinSteps(ctx, mb, node, formerIDs, &steps)
	if err != nil && steps > 0 && !errors.Is(err, ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return err
}

// predecessors returns the members that a joining node conflicts with.
//
// formerIDs are the ids that the node had before it was wiped. They are found by its name. If neither its name
// nor its id is known, the member at its Raft address is taken for its former identity.
//
// displaced is a different member whose recorded Raft address the node now has. Its ID is "" if there is none.
func (ms *membership) predecessors(mb *lifecycle.Member, node *fsmpb.Node) (formerIDs []string, displaced raft.Server) {
	for _, m := range ms.machine.Members() {
		if m.Name == node.Name && m.Id != node.Id {
			formerIDs = append(formerIDs, m.Id)
		}
	}
	_, isMember := mb.Server(node.Id)
	if !isMember { // a member must stay able to update its record, even if it shares its name with a founder
		formerIDs = append(formerIDs, ms.unrecordedFounders(mb, node.Name)...)
	}
	for _, s := range mb.Configuration().Servers {
		switch id := string(s.ID); {
		case string(s.Address) != node.RaftAddr || id == node.Id || slices.Contains(formerIDs, id): // no new conflict
		case isMember || len(formerIDs) > 0: // the node is known by its id or name, so s is a different node
			displaced = s
		default:
			formerIDs = append(formerIDs, id)
		}
	}
	return formerIDs, displaced
}

// displace frees a Raft address for node, by giving its former owner, other, a placeholder address. other keeps
// its vote, and gets its real address when it next registers.
func (ms *membership) displace(ctx context.Context, mb *lifecycle.Member, node *fsmpb.Node, other raft.Server) error {
	if _, isMember := mb.Server(node.Id); isMember {
		if err := ms.prover.CheckRaftAnswers(mb, raft.ServerID(node.Id), other.Address); err != nil {
			return err
		}
	} else if mb.AnswersHeartbeats(string(other.ID)) { // a new node runs no Raft yet, so it can't prove the address
		return ErrNameInUse
	}
	ms.cfg.Logger.Info("a node has taken over another member's Raft address", "name", node.Name, "address", other.Address, "former_owner", other.ID)
	update := mb.Raft.AddNonvoter
	if other.Suffrage == raft.Voter {
		update = mb.Raft.AddVoter
	}
	return awaitRaft(ctx, update(other.ID, transport.NoAddress(other.ID), anyConfiguration, gate.Bound))
}

// joinSteps removes the node's former identities, writes its member record, and puts its address into Raft's
// configuration. A new member is added as a non-voter. It increments *steps after each step that another may follow,
// so that after an error the caller knows whether anything has changed.
func (ms *membership) joinSteps(ctx context.Context, mb *lifecycle.Member, node *fsmpb.Node, formerIDs []string, steps *int) error {
	for _, id := range formerIDs {
		ms.cfg.Logger.Info("a member came back wiped: its former identity is removed", "name", node.Name, "former", id, "new", node.Id)
		if err := awaitRaft(ctx, mb.Raft.RemoveServer(raft.ServerID(id), anyConfiguration, gate.Bound)); err != nil {
			return err
		}
		*steps++
	}
	var commands []*fsmpb.Command
	for _, m := range ms.machine.Members() {
		if slices.Contains(formerIDs, m.Id) && m.Name != node.Name { // SetNode replaces only a record of the same name
			commands = append(commands, &fsmpb.Command{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: m.Name, Id: m.Id}}})
		}
	}
	if !ms.machine.HasRecord(node) {
		commands = append(commands, &fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{Node: node, ClusterId: ms.identity.Get().ClusterID}}})
	}
	for _, c := range commands {
		r, err := ms.propose(ctx, time.Now(), c)
		if err != nil {
			return err
		}
		if r.Outcome.Code != fsmpb.Code_CODE_OK {
			return fmt.Errorf("the record of node %q was refused: %s %s", node.Name, r.Outcome.Code, r.Outcome.Field)
		}
		*steps++
	}
	if s, ok := mb.Server(node.Id); ok && string(s.Address) == node.RaftAddr {
		if *steps > 0 {
			return nil
		}
		// Raft's configuration is already right, but that may be due to an earlier attempt that is not committed yet.
		// Once a later entry, a Tick, is committed, so is that attempt.
		_, err := ms.propose(ctx, time.Now(), ms.machine.Tick())
		return err
	} else if ok && s.Suffrage == raft.Voter {
		return awaitRaft(ctx, mb.Raft.AddVoter(s.ID, raft.ServerAddress(node.RaftAddr), anyConfiguration, gate.Bound))
	}
	return awaitRaft(ctx, mb.Raft.AddNonvoter(raft.ServerID(node.Id), raft.ServerAddress(node.RaftAddr), anyConfiguration, gate.Bound))
}

// maintainMembers runs on the leader until ctx is done. It finishes removals and promotions, including those that an
// earlier leader began, and records the log format once all members understand it.
func (ms *membership) maintainMembers(ctx context.Context, mb *lifecycle.Member) {
	for await.Sleep(ctx, lifecycle.MemberCheckEvery) {
		unlock, err := ms.lockMembership(ctx)
		if err != nil {
			return
		}
		ms.finishRemovals(ctx, mb)
		ms.promote(ctx, mb)
		ms.recordFormat(ctx)
		unlock()
	}
}

// promote gives a vote to each non-voter whose record asks for one, once it has caught up and answers at both of
// its addresses.
func (ms *membership) promote(ctx context.Context, mb *lifecycle.Member) {
	for _, s := range mb.Configuration().Servers {
		if s.Suffrage != raft.Nonvoter {
			continue
		}
		record := ms.machine.Member(string(s.ID))
		if !record.GetVoter() || !mb.AnswersHeartbeats(record.Id) { // waiting for an unresponsive node would delay other changes
			continue
		}
		leaderIndex := ms.report.Status().Index // read first, so that the request's round trip doesn't count as lag
		status, err := ms.peers.ask(ctx, ms.cfg.url(record.HttpAddr))
		answersAsMember := err == nil && status.ID == record.Id && !status.Removed
		caughtUp := status.Index+transport.CaughtUp >= leaderIndex
		if !answersAsMember || !caughtUp || ms.prover.CheckRaftAnswers(mb, s.ID, s.Address) != nil {
			continue
		}
		if err := awaitRaft(ctx, mb.Raft.AddVoter(s.ID, s.Address, anyConfiguration, gate.Bound)); err != nil {
			ms.cfg.Logger.Warn("promoting a member failed", "name", record.Name, "error", err)
			continue
		}
		ms.cfg.Logger.Info("promoted a member that has caught up", "name", record.Name, "id", record.Id)
	}
}

// roster lists the members, and asks them for their health.
type roster struct {
	cfg            *Config
	identity       *lifecycle.Identity
	life           *lifecycle.Phase
	machine        *machine.Machine
	peers          peerAPI
	report         *reporter
	copies         *copies.Guard
	differingLists *listFindings          // the nodes whose member list differs from the leader's
	foundAt        func(id string) string // returns the URL at which a moved member was found, or ""
}

// knownMembers returns the member records in the state, plus a substitute record for each member that only Raft's
// configuration has. After a restart without a majority, that can be every member, because no entry of the log
// counts as committed yet. Their names and HTTP addresses come from the peers' answers.
func (ro *roster) knownMembers(ctx context.Context, mb *lifecycle.Member) []*fsmpb.Node {
	nodes := slices.Clip(ro.machine.Members()) // clipped, so that append leaves the shared slice alone
	var missing []raft.Server
	for _, s := range mb.Configuration().Servers {
		if !slices.ContainsFunc(nodes, func(m *fsmpb.Node) bool { return m.Id == string(s.ID) }) {
			missing = append(missing, s)
		}
	}
	if len(missing) == 0 {
		return nodes
	}
	ctx, cancel := context.WithTimeout(ctx, ro.peers.ShortTimeout())
	defer cancel()
	answers, _ := ro.peers.askAll(ctx, ro.cfg.Peers)
	answers = append(answers, ro.report.PeerStatus())
	for _, s := range missing {
		node := &fsmpb.Node{Name: string(s.ID), Id: string(s.ID), RaftAddr: string(s.Address)}
		for _, answer := range answers {
			if answer.ID == node.Id {
				node.Name, node.HttpAddr = answer.Name, answer.HTTPAddr
			}
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// withoutProbes is the context key of WithoutProbes.
type withoutProbes struct{}

// WithoutProbes returns a context with which Members does not ask each member for its health, and leaves that
// unknown.
func WithoutProbes(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutProbes{}, true)
}

// Members lists the nodes of the cluster, and asks each for its health and progress. Only a leader can also tell
// whether they keep up with the log.
func (n *Node) Members(ctx context.Context) ([]Member, error) { return n.roster.Members(ctx), nil }

func (ro *roster) Members(ctx context.Context) []Member {
	mb := ro.life.Member()
	if mb == nil {
		return nil
	}
	status := ro.report.Status()
	nodes := ro.knownMembers(ctx, mb)
	ctx, cancel := context.WithTimeout(ctx, ro.peers.ShortTimeout())
	defer cancel()
	list := make([]Member, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		s, _ := mb.Server(node.Id)
		inConfiguration := s.ID != ""
		list[i] = Member{
			Name: node.Name, ID: node.Id, RaftAddr: node.RaftAddr, HTTPAddr: node.HttpAddr, Version: node.Version,
			Voter: inConfiguration && s.Suffrage == raft.Voter, Leader: node.Id == status.LeaderID,
		}
		if node.Id == status.ID {
			list[i].Healthy, list[i].AppliedIndex, list[i].LastContact = ro.report.Ready() == nil, status.Index, status.LastContact
			own := ro.report.PeerStatus()
			list[i].Permissions = own.Permissions
			list[i].Condition = own.Condition
			list[i].Problem = own.Problem
			continue
		}
		list[i].Problem = ro.copies.Notice(node.Id) // a recent warning, such as that a copy of it runs
		if ctx.Value(withoutProbes{}) != nil {
			continue
		}
		wg.Go(func() {
			url := cmp.Or(ro.foundAt(node.Id), ro.cfg.url(node.HttpAddr))
			answer, err := ro.peers.ask(ctx, url)
			if err != nil || answer.ID != node.Id || answer.Removed {
				// A member whose certificate is refused should not lead.
				_, list[i].Unfit = errors.AsType[*tls.CertificateVerificationError](err)
				list[i].Problem = cmp.Or(list[i].Problem, apiProblem(mb, status.ClusterID, node, answer, err), ro.otherClusterProblem(node.Id, answer))
				if list[i].Unfit && list[i].Problem == "" {
					list[i].Problem = "the other nodes refuse its certificate (" + whyNoAnswer("", err) + "). Replace it, which needs no restart"
				}
				return
			}
			list[i].Problem = cmp.Or(answer.Problem, list[i].Problem, raftProblem(mb, s, answer))
			list[i].AppliedIndex, list[i].LastContact = answer.Index, time.Duration(answer.LastContactMS)*time.Millisecond
			list[i].Unfit, list[i].Permissions, list[i].Condition = answer.Unfit, answer.Permissions, answer.Condition
			recently := 3 * ro.cfg.Heartbeat
			hearsLeader := !answer.NoLeaderYet && answer.LastContactMS <= recently.Milliseconds()
			// A leader also requires the member to be up to date: one that lags could not make up for the loss of
			// another.
			list[i].Healthy = inConfiguration && !answer.Unfit && hearsLeader &&
				(!status.IsLeader || mb.Transport.IsUpToDate(node.Id, recently))
			if status.IsLeader && ro.followerListMayDiffer(ctx, mb, url, answer) {
				list[i].Unfit = true
			}
		})
	}
	wg.Wait()
	for i, node := range nodes {
		list[i].Problem = cmp.Or(list[i].Problem, ro.takenNameProblem(mb, node))
		if node.Id != status.ID {
			list[i].Problem = cmp.Or(oldVersionProblem(node), list[i].Problem)
		}
	}
	ro.markDifferingLists(mb, list) // applies earlier findings, also to members that did not answer
	return list
}

// apiProblem describes a member that receives this leader's entries, but whose API does not answer as that
// member. answer and err are the result of asking its API. It returns "" if the member receives no entries
// either.
func apiProblem(mb *lifecycle.Member, clusterID string, node *fsmpb.Node, answer PeerStatus, err error) string {
	if !mb.AnswersHeartbeats(node.Id) || !mb.Transport.Replicates(raft.ServerID(node.Id), activeWithin) || errors.Is(err, context.Canceled) {
		return ""
	}
	if err == nil {
		err = fmt.Errorf("node %s answers there", answer.Name)
		if answer.ClusterID != "" && answer.ClusterID != clusterID {
			err = fmt.Errorf("node %.64s of another cluster, %.64s, answers there", answer.Name, answer.ClusterID)
		}
	}
	return fmt.Sprintf("it takes part in Raft, but its API does not answer at %s (%v). Check its --advertise-http and the firewall, and that large packets get through", node.HttpAddr, err)
}

// raftProblem describes a member whose API answers, but which this leader's heartbeats keep failing to reach.
// Otherwise it returns "".
func raftProblem(mb *lifecycle.Member, s raft.Server, answer PeerStatus) string {
	// It is no problem yet if the member has heard from a leader recently.
	if mb.AnswersHeartbeats(answer.ID) || answer.LastContactMS < peers.UnreachableAfter.Milliseconds() {
		return ""
	}
	return fmt.Sprintf("its API answers, but the leader does not reach its Raft address %s. Check its --advertise-raft, its Raft certificate and the firewall", s.Address)
}

// aliveVoters returns, by id, the voters that are known to work: heartbeats to them succeed, and they report
// themselves that they hear the leader. The second test quickly catches a paused process, for which heartbeats
// fail only after a connection's timeout.
//
// A new leader has not heard from every member yet. So aliveVoters polls until the callback enough returns true,
// for at most one election timeout.
func (ro *roster) aliveVoters(ctx context.Context, mb *lifecycle.Member, enough func(map[string]Member) bool) map[string]Member {
	self := ro.identity.Get().ID
	for since := time.Now(); ; {
		alive := map[string]Member{}
		for _, m := range ro.Members(ctx) {
			if m.Voter && (m.ID == self || m.Healthy && mb.AnswersHeartbeats(m.ID)) {
				alive[m.ID] = m
			}
		}
		if enough(alive) || time.Since(since) >= ro.cfg.Election || !await.Sleep(ctx, ro.cfg.Heartbeat/4) {
			return alive
		}
	}
}
