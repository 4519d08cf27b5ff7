package cluster

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net"
	neturl "net/url"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"fencepost/internal/peers"
)

// PeerMonitor lets package httpapi share this node's connections to the others, and its findings.
// Other programs have no use for it.
func (n *Node) PeerMonitor() *peers.Monitor { return n.monitor }

// peerView is what the monitor needs to know of this node.
func (rp *reporter) peerView() peers.View {
	if rp.life.stopped() || rp.life.closing.Load() {
		return peers.View{}
	}
	s := rp.Status()
	view := peers.View{Name: s.Name, ID: s.ID, ClusterID: s.ClusterID}
	mb := rp.life.member.Load()
	if mb == nil {
		return view
	}
	if s.LeaderID != "" {
		server, _ := mb.server(s.LeaderID)
		view.Leader = peers.Leader{ID: s.LeaderID, Term: s.Term, URL: rp.recordedURL(s.LeaderID), RaftAddr: string(server.Address), IsSelf: s.IsLeader}
	}
	routes, _ := mb.transport.Routes()
	for _, server := range mb.configuration().Servers {
		id := string(server.ID)
		view.Members = append(view.Members, peers.Member{
			ID: id, Name: cmp.Or(rp.machine.Member(id).GetName(), id), URL: rp.recordedURL(id), RaftAddr: string(server.Address),
			Voter: server.Suffrage == raft.Voter, Missing: routes[server.ID] != "" || !mb.healthy(id),
		})
	}
	return view
}

// recordedURL returns that of a member's API, or "".
func (rp *reporter) recordedURL(id string) string {
	address := rp.machine.Member(id).GetHttpAddr()
	if address == "" {
		return ""
	}
	return rp.cfg.url(address)
}

// probeMember is peers.Config.Probe.
func (lo *locator) probeMember(ctx context.Context, id, address string) error {
	_, err := lo.copies.probe(ctx, lo.life.member.Load(), raft.ServerID(id), raft.ServerAddress(address))
	return err
}

// probeVoter is peers.Config.ProbeVoter.
func (lo *locator) probeVoter(ctx context.Context, id, address string) error {
	p, err := lo.copies.probe(ctx, lo.life.member.Load(), raft.ServerID(id), raft.ServerAddress(address))
	if err == nil && p.Copy {
		return errors.New("it is a copy")
	}
	return err
}

// locateMember is peers.Config.Locate. Recording a new address takes a leader, and electing one takes
// the addresses. So until they are recorded, the transport is told where the members are.
func (lo *locator) locateMember(ctx context.Context, id string, advertised []string) error {
	mb := lo.life.member.Load()
	server, member := mb.server(id)
	if !member {
		return nil
	}
	routes, heard := mb.transport.Routes()
	hints := []raft.ServerAddress{heard[server.ID]}
	for _, address := range advertised {
		hints = append(hints, raft.ServerAddress(address))
	}
	elsewhere := func(at raft.ServerAddress) bool { return at != "" && at != server.Address }
	if lo.life.knowsLeader() && !elsewhere(routes[server.ID]) && !slices.ContainsFunc(hints, elsewhere) {
		mb.transport.SetRoute(server.ID, "")
		return nil
	}
	found := lo.locate(ctx, mb, server, hints...)
	switch {
	case found.speaker != nil:
		return nil
	case len(advertised) > 0:
		return cmp.Or(found.stale, found.failures[raft.ServerAddress(advertised[0])], found.failures[server.Address])
	}
	return cmp.Or(found.stale, found.failures[server.Address])
}

// peerAPI asks other nodes for their PeerStatus.
type peerAPI struct{ *peers.Client }

func (p peerAPI) ask(ctx context.Context, url string) (PeerStatus, error) {
	var status PeerStatus
	answer, err := p.Status(ctx, url)
	if err == nil {
		err = json.Unmarshal(answer.Document, &status)
	}
	return status, err
}

// askAll asks all of them at once; missing are those without an answer.
func (p peerAPI) askAll(ctx context.Context, urls []string) (answers []PeerStatus, missing []string) {
	got, errs := make([]PeerStatus, len(urls)), make([]error, len(urls))
	var wg sync.WaitGroup
	for i, url := range urls {
		wg.Go(func() { got[i], errs[i] = p.ask(ctx, url) })
	}
	wg.Wait()
	for i, err := range errs {
		if err == nil {
			answers = append(answers, got[i])
		} else {
			missing = append(missing, urls[i]+" ("+whyNoAnswer(urls[i], err)+")")
		}
	}
	return answers, missing
}

// whyNoAnswer is the same for each attempt that fails in the same way: it has no port, and no time.
func whyNoAnswer(url string, err error) string {
	if isUnresolved(err) {
		return "its name does not resolve"
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "timed out"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "its certificate has expired, or is not valid yet"
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err.Error()
	}
	if request, ok := errors.AsType[*neturl.Error](err); ok {
		return request.Err.Error()
	}
	return strings.TrimPrefix(err.Error(), url+" ")
}
