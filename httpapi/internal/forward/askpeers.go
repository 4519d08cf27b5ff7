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
	// askPeersWork is the time that a peer gets beyond that of a simple question. The sum must end
	// well before a client's attempt does, or one silent peer fails them all.
	askPeersWork  = 500 * time.Millisecond
	askPeersBytes = 32 << 20
)

// AskPeers reads a path at all other nodes, as this node. It calls take with one answer at a time, and its index.
// Nodes that fail or are slow are left out.
func (f *Forwarder) AskPeers(ctx context.Context, path string, take func(body []byte, index uint64)) {
	if !f.monitored {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, f.monitor.Client().ShortTimeout()+askPeersWork)
	defer cancel()
	var wg sync.WaitGroup
	var one sync.Mutex
	for _, url := range f.monitor.URLs() {
		wg.Go(func() {
			if body, index, ok := f.askPeer(ctx, url+path); ok {
				one.Lock()
				defer one.Unlock()
				take(body, index)
			}
		})
	}
	wg.Wait()
}

func (f *Forwarder) askPeer(ctx context.Context, url string) (body []byte, index uint64, ok bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, 0, false
	}
	req.Header.Set(wire.HeaderRoute, wire.RouteLocal)
	if f.access != nil {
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
	body, err = io.ReadAll(io.LimitReader(resp.Body, askPeersBytes))
	return body, index, err == nil
}
