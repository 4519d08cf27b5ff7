package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/transport"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const (
	// tendEvery is how often the leader looks for members to promote, and a
	// node whether its own record is right.
	tendEvery = time.Second
	// askBound bounds one question to another node's HTTP API.
	askBound = 500 * time.Millisecond
)

// ErrNameInUse says that another member has this name or Raft address and is
// alive.
var ErrNameInUse = errors.New("another member has this name or Raft address")

// membership is who is in the cluster, and who of them leads it.
type membership struct {
	*self
	lead     *leadership
	requests *requests
	peers    peers
	changing chan struct{} // holds one while the members are being changed
}

func newMembership(s *self, l *leadership, q *requests) *membership {
	return &membership{
		self: s, lead: l, requests: q, changing: make(chan struct{}, 1),
		peers: peers{&http.Client{Transport: s.cfg.peerTransport()}, s.cfg.SignRequest},
	}
}

func (m *member) configuration() raft.Configuration {
	f := m.raft.GetConfiguration() // answered from memory, at once
	if f.Error() != nil {
		return raft.Configuration{}
	}
	return f.Configuration()
}

func (m *member) hasNonvoters() bool {
	for _, s := range m.configuration().Servers {
		if s.Suffrage != raft.Voter {
			return true
		}
	}
	return false
}

func (m *member) votes(id string) bool {
	s, ok := m.server(id)
	return ok && s.Suffrage == raft.Voter
}

func (m *member) server(id string) (raft.Server, bool) {
	for _, s := range m.configuration().Servers {
		if string(s.ID) == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

func recorded(s *fsm.State, want *fsmpb.Node) bool {
	have, ok := s.Node(want.Name)
	return ok && have.Id == want.Id && have.RaftAddr == want.RaftAddr && have.HttpAddr == want.HttpAddr &&
		have.Voter == want.Voter && have.Version == want.Version && have.Understands == want.Understands
}

// Join makes a node a member, or corrects its record. It is called on the
// leader. A node that comes back wiped replaces its former self, which is known
// by its name or its Raft address, but only if that is not alive (ErrNameInUse). A member's
// addresses change only if it answers at the new ones (ErrUnproven).
func (ms *membership) Join(ctx context.Context, node *fsmpb.Node) error {
	if err := ms.proven(ctx, node); err != nil {
		return err
	}
	done, err := ms.changingMembers(ctx)
	if err != nil {
		return err
	}
	defer done()
	mb := ms.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader {
		return ErrNoLeader
	}
	return ms.joinNow(ctx, mb, node)
}

func (ms *membership) joinNow(ctx context.Context, mb *member, node *fsmpb.Node) error {
	formers := ms.formerSelves(mb, node)
	for _, id := range formers {
		// Nobody sends heartbeats to what is not in the configuration any more.
		if _, member := mb.server(id); member && mb.health.healthy(id) {
			return ErrNameInUse
		}
	}
	steps := 0 // that have committed: from the first on, "surely nothing happened" is over (P10)
	err := ms.joinSteps(ctx, mb, node, formers, &steps)
	if err != nil && steps > 0 && !errors.Is(err, ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return err
}

// formerSelves are the ids that this node had before it was wiped.
func (ms *membership) formerSelves(mb *member, node *fsmpb.Node) (ids []string) {
	for _, m := range ms.machine.Members() {
		if m.Name == node.Name && m.Id != node.Id {
			ids = append(ids, m.Id)
		}
	}
	for _, s := range mb.configuration().Servers {
		id := string(s.ID)
		if string(s.Address) == node.RaftAddr && id != node.Id && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (ms *membership) joinSteps(ctx context.Context, mb *member, node *fsmpb.Node, formers []string, steps *int) error {
	for _, id := range formers {
		ms.log.Info("a member came back wiped: its former identity is removed", "name", node.Name, "former", id, "new", node.Id)
		if err := awaitRaft(ctx, nil, mb.raft.RemoveServer(raft.ServerID(id), 0, gate.Bound)); err != nil {
			return err
		}
		*steps++
	}
	var commands []*fsmpb.Command
	for _, m := range ms.machine.Members() {
		if slices.Contains(formers, m.Id) && m.Name != node.Name { // it had another name
			commands = append(commands, &fsmpb.Command{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: m.Name, Id: m.Id}}})
		}
	}
	right := false
	ms.machine.View(func(s *fsm.State) { right = recorded(s, node) })
	if !right {
		commands = append(commands, &fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{Node: node, ClusterId: ms.identity().ClusterID}}})
	}
	for _, c := range commands {
		r, err := ms.requests.propose(ctx, time.Now(), c)
		if err != nil {
			return err
		}
		if r.Outcome.Code != fsmpb.Code_CODE_OK {
			return fmt.Errorf("the record of node %q was refused: %s %s", node.Name, r.Outcome.Code, r.Outcome.Field)
		}
		*steps++
	}
	if s, ok := mb.server(node.Id); ok && string(s.Address) == node.RaftAddr {
		if *steps > 0 {
			return nil
		}
		// The change that made it so may be an earlier attempt's, and is committed
		// only if an entry after it is.
		_, err := ms.requests.propose(ctx, time.Now(), ms.machine.Tick())
		return err
	} else if ok && s.Suffrage == raft.Voter {
		return awaitRaft(ctx, nil, mb.raft.AddVoter(s.ID, raft.ServerAddress(node.RaftAddr), 0, gate.Bound))
	}
	return awaitRaft(ctx, nil, mb.raft.AddNonvoter(raft.ServerID(node.Id), raft.ServerAddress(node.RaftAddr), 0, gate.Bound))
}

// tendMembers finishes promotions and removals, also those that an earlier leader
// began.
func (ms *membership) tendMembers(ctx context.Context, mb *member) {
	for await.Sleep(ctx, tendEvery) {
		done, err := ms.changingMembers(ctx)
		if err != nil {
			return
		}
		ms.finishRemovals(ctx, mb)
		ms.promote(ctx, mb)
		done()
	}
}

func (ms *membership) promote(ctx context.Context, mb *member) {
	for _, s := range mb.configuration().Servers {
		if s.Suffrage != raft.Nonvoter {
			continue
		}
		var want *fsmpb.Node
		for _, m := range ms.machine.Members() {
			if m.Id == string(s.ID) {
				want = m
			}
		}
		if want == nil || !want.Voter {
			continue
		}
		f, err := ms.peers.ask(ctx, ms.cfg.url(want.HttpAddr))
		if err != nil || f.ID != want.Id || f.Removed || f.Index+transport.CaughtUp < ms.Status().Index ||
			ms.answersRaft(mb, s.ID, s.Address) != nil {
			continue
		}
		if err := awaitRaft(ctx, nil, mb.raft.AddVoter(s.ID, s.Address, 0, gate.Bound)); err != nil {
			ms.log.Warn("promoting a member failed", "name", want.Name, "error", err)
			continue
		}
		ms.log.Info("promoted a member that has caught up", "name", want.Name, "id", want.Id)
	}
}

// knownMembers are the nodes on record, and those that only Raft's configuration has. After a
// restart without a quorum that is all of them: nothing of the log counts as committed yet.
func (ms *membership) knownMembers(ctx context.Context, mb *member) []*fsmpb.Node {
	nodes := slices.Clip(ms.machine.Members()) // which others read
	var missing []raft.Server
	for _, s := range mb.configuration().Servers {
		if !slices.ContainsFunc(nodes, func(m *fsmpb.Node) bool { return m.Id == string(s.ID) }) {
			missing = append(missing, s)
		}
	}
	if len(missing) == 0 {
		return nodes
	}
	answers, _ := ms.peers.askAll(ctx, ms.cfg.Peers)
	answers = append(answers, ms.PeerStatus())
	for _, s := range missing {
		node := &fsmpb.Node{Name: string(s.ID), Id: string(s.ID), RaftAddr: string(s.Address)}
		for _, f := range answers {
			if f.ID == node.Id {
				node.Name, node.HttpAddr = f.Name, f.HTTPAddr
			}
		}
		nodes = append(nodes, node)
	}
	return nodes
}

type withoutProbes struct{}

// WithoutProbes has Members answer from this node's records. The other nodes' health is then unknown.
func WithoutProbes(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutProbes{}, true)
}

// Members lists the nodes of the cluster. A leader asks each how far it is.
func (ms *membership) Members(ctx context.Context) ([]Member, error) {
	mb := ms.member.Load()
	if mb == nil {
		return nil, nil
	}
	status := ms.Status()
	nodes := ms.knownMembers(ctx, mb)
	list := make([]Member, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		s, _ := mb.server(node.Id)
		list[i] = Member{
			Name: node.Name, ID: node.Id, RaftAddr: node.RaftAddr, HTTPAddr: node.HttpAddr, Version: node.Version,
			Voter: s.Suffrage == raft.Voter && s.ID != "", Leader: node.Id == status.LeaderID,
		}
		if node.Id == status.ID {
			list[i].Healthy, list[i].AppliedIndex, list[i].LastContact = ms.lead.Ready() == nil, status.Index, status.LastContact
			list[i].Permissions, list[i].Condition = ms.cfg.Permissions(), ms.condition()
			continue
		}
		if ctx.Value(withoutProbes{}) != nil {
			continue
		}
		wg.Go(func() {
			f, err := ms.peers.ask(ctx, ms.cfg.url(node.HttpAddr))
			if err != nil || f.ID != node.Id || f.Removed {
				var bad *tls.CertificateVerificationError
				list[i].Unfit = errors.As(err, &bad)
				return
			}
			list[i].AppliedIndex, list[i].LastContact = f.Index, time.Duration(f.LastContactMS)*time.Millisecond
			list[i].Unfit, list[i].Permissions, list[i].Condition = f.Unfit, f.Permissions, f.Condition
			lately := 3 * ms.cfg.Heartbeat
			list[i].Healthy = s.ID != "" && !f.Unfit && f.LastContactMS <= lately.Milliseconds() &&
				(!status.IsLeader || mb.transport.IsUpToDate(node.Id, lately)) // else it could not stand in for another
		})
	}
	wg.Wait()
	return list, nil
}

// ErrUnproven says that a member did not answer at the addresses that it is to have.
// Nothing has changed.
var ErrUnproven = errors.New("the member itself does not answer at these addresses")

// proven refuses new addresses for a member unless it answers there itself. Whoever reaches the API
// could otherwise send false addresses for two of three nodes, and there would never be a leader
// again. A node that is no member yet proves nothing here: it gets no vote before it answers
// (promote).
//
// It is called on the leader, and before changingMembers, since an address may take long not to
// answer.
func (ms *membership) proven(ctx context.Context, node *fsmpb.Node) error {
	mb := ms.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader {
		return ErrNoLeader
	}
	server, member := mb.server(node.Id)
	known := false
	ms.machine.View(func(s *fsm.State) { known = recorded(s, node) })
	if !member || known && string(server.Address) == node.RaftAddr {
		return nil
	}
	f, self := ms.PeerStatus(), node.Id == ms.identity().ID
	if !self {
		var err error
		if f, err = ms.peers.ask(ctx, ms.cfg.url(node.HttpAddr)); err != nil {
			return fmt.Errorf("%w: %w", ErrUnproven, err)
		}
	}
	if f.ID != node.Id || f.Name != node.Name || f.RaftAddr != node.RaftAddr || f.HTTPAddr != node.HttpAddr {
		return fmt.Errorf("%w: node %s at %s has the Raft address %s", ErrUnproven, f.Name, f.HTTPAddr, f.RaftAddr)
	}
	if self {
		return nil
	}
	return ms.answersRaft(mb, raft.ServerID(node.Id), raft.ServerAddress(node.RaftAddr))
}

// answersRaft checks that the node at a Raft address has this id. It asks for a vote in
// term 0, which changes nothing there; the answer names the node. Nodes of other clusters
// don't answer, and with TLS only a member's certificate is accepted.
func (ms *membership) answersRaft(mb *member, id raft.ServerID, at raft.ServerAddress) error {
	ask := &raft.RequestPreVoteRequest{RPCHeader: mb.rpcHeader(ms.identity().ID)}
	var answer raft.RequestPreVoteResponse
	if err := mb.transport.RequestPreVote(id, at, ask, &answer); err != nil {
		return fmt.Errorf("%w: Raft at %s: %w", ErrUnproven, at, err)
	}
	if string(answer.ID) != string(id) {
		return fmt.Errorf("%w: the Raft address %s is node %s", ErrUnproven, at, answer.ID)
	}
	return nil
}
