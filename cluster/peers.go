package cluster

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net"
	neturl "net/url"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"fencepost/internal/peers"
)

// This file connects the node to its peer monitor (internal/peers), which checks in the background whether and
// where the other nodes can be reached. It also has peerAPI, with which the node asks them directly.

// PeerMonitor returns the monitor, so that package httpapi can share its connections to the other nodes, and its
// findings.
func (n *Node) PeerMonitor() *peers.Monitor { return n.monitor }

// peerView returns what the monitor needs to know about this node, its leader and the members. The view is empty
// once the node has stopped or is closing.
func (f *facts) peerView() peers.View {
	if f.life.Stopped() || f.life.Closing() {
		return peers.View{}
	}
	s := f.status()
	view := peers.View{Name: s.Name, ID: s.ID, ClusterID: s.ClusterID}
	mb := f.life.Member()
	if mb == nil {
		return view
	}
	if s.LeaderID != "" {
		server, _ := mb.Server(s.LeaderID)
		view.Leader = peers.Leader{ID: s.LeaderID, Term: s.Term, URL: f.recordedURL(s.LeaderID), RaftAddr: string(server.Address), IsSelf: s.IsLeader}
	}
	routes, _ := mb.Transport.Routes()
	for _, server := range mb.Configuration().Servers {
		id := string(server.ID)
		view.Members = append(view.Members, peers.Member{
			ID: id, Name: cmp.Or(f.machine.Member(id).GetName(), id), URL: f.recordedURL(id), RaftAddr: string(server.Address),
			// A member is missing from its recorded address if it has a route to another, or this leader's heartbeats
			// to it fail.
			Voter: server.Suffrage == raft.Voter, Missing: routes[server.ID] != "" || !mb.AnswersHeartbeats(id),
		})
	}
	return view
}

// peerAPI asks other nodes for their PeerStatus.
type peerAPI struct{ *peers.Client }

// ask fetches the PeerStatus of the node whose API is at url.
func (p peerAPI) ask(ctx context.Context, url string) (PeerStatus, error) {
	var status PeerStatus
	answer, err := p.Status(ctx, url)
	if err == nil {
		err = json.Unmarshal(answer.Document, &status) // Document is the answer's raw JSON
	}
	return status, err
}

// askAll asks all urls concurrently. missing has each URL that did not answer, followed by the reason.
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

// whyNoAnswer returns a short reason for a failed request to url. It leaves out ports and times, so that attempts
// that fail in the same way give the same text.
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
