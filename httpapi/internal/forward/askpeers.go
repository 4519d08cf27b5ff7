package forward

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// peerWorkTimeout is the time that a peer gets to compute its answer. It is added to ShortTimeout, which allows for
	// the network. The sum must be well below the timeout of a client's attempt, or one unresponsive peer would make
	// every attempt fail.
	peerWorkTimeout = 500 * time.Millisecond
	// maxPeerAnswerBytes is the most that is read of one peer's answer.
	maxPeerAnswerBytes = 32 << 20
)

// AskPeers sends a GET for path to all other nodes concurrently, with this node's own credentials. It calls visit with
// the body of each answer and the log index that the answer reflects, one call at a time. Nodes that fail or are too
// slow are left out.
func (f *Forwarder) AskPeers(ctx context.Context, path string, visit func(body []byte, index uint64)) {
	if !f.monitorRunning {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, f.monitor.Client().ShortTimeout()+peerWorkTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var visitMu sync.Mutex
	for _, url := range f.monitor.URLs() {
		wg.Go(func() {
			if body, index, ok := f.askPeer(ctx, url+path); ok {
				visitMu.Lock()
				defer visitMu.Unlock()
				visit(body, index)
			}
		})
	}
	wg.Wait()
}

// askPeer sends one GET, which the peer must not forward. ok is false unless a node of this cluster answers with 200.
func (f *Forwarder) askPeer(ctx context.Context, url string) (body []byte, index uint64, ok bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, 0, false
	}
	req.Header.Set(wire.HeaderRoute, wire.RouteLocal)
	if f.access != nil { // the cluster has permissions, so prove that a node sends this
		SignNode(f.access, req)
	}
	resp, err := f.transport.RoundTrip(req)
	if err != nil {
		return nil, 0, false
	}
	defer resp.Body.Close()
	index, err = strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	if err != nil || resp.StatusCode != http.StatusOK || resp.Header.Get(wire.HeaderCluster) != f.node.Status().ClusterID {
		return nil, 0, false
	}
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxPeerAnswerBytes))
	return body, index, err == nil
}
