package nodes

import (
	"cmp"
	"context"
	"crypto/tls"
	"net/http"
	"strings"
	"time"
)

// replyTimeout ends a request to a node that is paused or cut off.
const replyTimeout = 10 * time.Second

// Do sends one request on a new connection. header holds names and values in turn.
// It adds no bearer token, and waits for at most ten seconds.
func (n *Node) Do(method, path, body string, header ...string) Reply {
	ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
	defer cancel()
	return n.DoContext(ctx, method, path, body, header...)
}

// DoContext is like Do, but waits until the context ends.
func (n *Node) DoContext(ctx context.Context, method, path, body string, header ...string) Reply {
	access := cmp.Or(n.access, new(Access))
	return send(ctx, access.TLS, method, n.URL()+path, body, header)
}

// Send is like Node.Do for any plain HTTP URL, such as that of a proxy.
func Send(method, url, body string, header ...string) Reply {
	ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
	defer cancel()
	return send(ctx, nil, method, url, body, header)
}

func send(ctx context.Context, config *tls.Config, method, url, body string, header []string) Reply {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return Reply{Err: err}
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: config}}
	resp, err := client.Do(req)
	if err != nil {
		return Reply{Err: err}
	}
	return ReadReply(resp)
}
