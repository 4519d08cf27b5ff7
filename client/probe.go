package client

import (
	"context"
	"net/http"
	"time"
)

const (
	// probeEvery and probeBound are such that a node which hangs is left before a
	// new leader gives up on the waiters whose clients have not come back, five
	// seconds after it is ready.
	probeEvery = time.Second
	probeBound = time.Second
)

// probe looks after an attempt that waits in a queue, which is silent for as long
// as all is well: it ends the attempt once the node no longer answers anything,
// twice in a row. A repetition at another node keeps the place in the queue. The
// first probe may take so long, and later ones twice as long as the last answer did.
// The returned function ends the probing.
func (c *Client) probe(ctx context.Context, giveUp context.CancelFunc, n *endpoint, bound time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		t := time.NewTicker(probeEvery)
		defer t.Stop()
		for missed := 0; missed < 2; {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
			}
			c.follow()
			began := time.Now()
			if _, err := c.healthWithin(ctx, bound, n, "/livez"); err != nil {
				missed++
				continue
			}
			missed = 0 // whatever the node says
			bound = min(max(probeBound, 2*time.Since(began)), maxStretch*probeBound)
		}
		giveUp()
	}()
	return func() { cancel(); <-ended }
}

func (c *Client) health(ctx context.Context, n *endpoint, path string) (*http.Response, error) {
	return c.healthWithin(ctx, probeBound, n, path)
}

func (c *Client) healthWithin(ctx context.Context, bound time.Duration, n *endpoint, path string) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.base+path, nil)
	if err != nil {
		return nil, err
	}
	resp, _, err := c.exchange(n, req)
	return resp, err
}
