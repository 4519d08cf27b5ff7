package main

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
	"fencepost/scripts/testkit/poll"
)

// faultProxy stands between clients and one node.
type faultProxy struct {
	*faultproxy.Proxy
	t   *testing.T
	URL string
}

func newFaultProxy(t *testing.T, target *process) *faultProxy {
	t.Helper()
	p := faultproxy.New(faultproxy.Config{DisableKeepAlives: true})
	front := &faultproxy.Front{Node: strings.TrimPrefix(target.url, "http://")}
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
func (p *faultProxy) twins(f *faultproxy.Fault) (answers []answer) {
	p.t.Helper()
	x := f.Landed(p.t)
	poll.Eventually(p.t, "both requests have ended", x.Closed)
	for _, a := range x.Answers() {
		answers = append(answers, proxiedAnswer(a))
	}
	if len(answers) != 2 || answers[0].status != 200 || answers[1].status != 200 {
		p.t.Fatalf("%s %s: the node said %s, want 200 twice", x.Method, x.RequestURI, answers)
	}
	return answers
}

// deliver sends a request that was held.
func (p *faultProxy) deliver(x *faultproxy.Exchange) answer {
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	return proxiedAnswer(x.Ask(ctx))
}

func proxiedAnswer(a *faultproxy.Answer) answer {
	return answerOf(&http.Response{StatusCode: a.Status, Header: a.Header, Body: io.NopCloser(bytes.NewReader(a.Body))})
}

// client goes through the proxy first, and to the nodes if that does not answer.
func (p *faultProxy) client(c *processes, opts ...client.Option) *client.Client {
	p.t.Helper()
	endpoints := []string{p.URL}
	for _, n := range c.nodes {
		endpoints = append(endpoints, n.url)
	}
	cl, err := client.New(endpoints, opts...)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { cl.Close() })
	return cl
}

// story is what happened to the names with this prefix until now, by the log.
func (c *processes) story(prefix string) (events []*client.Event) {
	c.t.Helper()
	end := c.mustAcquire("end-of-story", time.Minute)
	for e, err := range c.client(c.nodes[0]).Watch(c.t.Context(), client.Watch{From: 1, Patience: 20 * time.Second}) {
		if err != nil {
			c.t.Fatal(err)
		}
		if strings.HasPrefix(e.Name, prefix) || strings.HasPrefix(e.Key, prefix) {
			events = append(events, e)
		}
		if e.Index == end {
			break
		}
	}
	c.release("end-of-story", end)
	return events
}

// once checks that the story of a name has exactly one event of a kind, and
// returns it.
func (c *processes) once(kind, name string) *client.Event {
	c.t.Helper()
	var found []*client.Event
	for _, e := range c.story(name) {
		if string(e.Kind) == kind {
			found = append(found, e)
		}
	}
	if len(found) != 1 {
		c.t.Fatalf("%s: %d events of kind %s, want 1", name, len(found), kind)
	}
	return found[0]
}
