package endtoend

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// faultProxy stands between clients and one node.
type faultProxy struct {
	*faultproxy.Proxy
	t   *testing.T
	URL string
}

func newFaultProxy(t *testing.T, target *nodes.Node) *faultProxy {
	t.Helper()
	p := faultproxy.New(faultproxy.Config{DisableKeepAlives: true})
	front := &faultproxy.Front{Node: strings.TrimPrefix(target.URL(), "http://")}
	if err := p.Open(front); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Down)
	return &faultProxy{Proxy: p, t: t, URL: front.URL()}
}

// inject applies a fault to the next request whose path has this suffix.
func (p *faultProxy) inject(action faultproxy.Action, suffix string) *faultproxy.Fault {
	return p.Inject(faultproxy.First(faultproxy.PathEndsWith(suffix)), action)
}

// twins waits for both answers to a duplicated request. Both must be successes.
func (p *faultProxy) twins(f *faultproxy.Fault) (answers []nodes.Reply) {
	p.t.Helper()
	x := f.Landed(p.t)
	poll.Eventually(p.t, "both requests have ended", x.Closed)
	for _, a := range x.Answers() {
		answers = append(answers, proxiedAnswer(a))
	}
	if len(answers) != 2 || answers[0].Status != 200 || answers[1].Status != 200 {
		p.t.Fatalf("%s %s: the node said %s, want 200 twice", x.Method, x.RequestURI, answers)
	}
	return answers
}

// deliver sends a request that was held.
func (p *faultProxy) deliver(x *faultproxy.Exchange) nodes.Reply {
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	return proxiedAnswer(x.Ask(ctx))
}

func proxiedAnswer(a *faultproxy.Answer) nodes.Reply {
	return nodes.ReadReply(&http.Response{StatusCode: a.Status, Header: a.Header, Body: io.NopCloser(bytes.NewReader(a.Body))})
}

// client goes through the proxy first, and to the nodes if that does not answer.
func (p *faultProxy) client(c *nodes.TestCluster, opts ...client.Option) *client.Client {
	p.t.Helper()
	endpoints := []string{p.URL}
	for _, n := range c.Nodes {
		endpoints = append(endpoints, n.URL())
	}
	cl, err := client.New(endpoints, opts...)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { cl.Close() })
	return cl
}
