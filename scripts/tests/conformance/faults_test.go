//go:build conformance && linux

package conformance

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strings"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

type (
	exchange = faultproxy.Exchange
	fault    = faultproxy.Fault
)

// newProxy gives the case a proxy without fronts, in place of the one that it had.
func (s *scene) newProxy() {
	p := faultproxy.New(faultproxy.Config{Default: pass, Listen: s.listen, HideNodes: true, Record: true})
	s.proxy = p
	s.Cleanup(func() {
		p.Down()
		if s.Failed() {
			s.logChanges(p)
		}
	})
}

// pass relays a request. A release or cancel reaches the node also if the client hangs up, which a
// stall can make it do. So a lease is leaked only if the client has sent neither.
func pass(x *exchange) {
	if !releases(x) && !cancels(x) {
		faultproxy.Pass(x)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	x.Reply(x.Ask(ctx))
}

// deliver sends a request that the proxy has held back, and returns the status that decides it.
func (s *scene) deliver(x *exchange) (status int) {
	poll.Eventually(s, "a node decides the late request", func() bool {
		status = x.Ask(s.ctx()).Status
		return status != 0 && status < http.StatusInternalServerError
	})
	return status
}

// listen opens a listener in the case's network.
func (s *scene) listen(network, address string) (listener net.Listener, err error) {
	err = s.network.Do(func() (err error) {
		listener, err = net.Listen(network, address)
		return err
	})
	return listener, err
}

func (s *scene) logChanges(p *faultproxy.Proxy) {
	all := p.Seen(faultproxy.Changes)
	var lines []string
	for _, x := range all[max(0, len(all)-30):] {
		lines = append(lines, fmt.Sprintf("%s %s %s %.100s key %q: %d", x.Arrived.Format("04:05.000"), x.Front.Address, x.Method, x.URL, x.Key(), x.Status()))
	}
	if len(lines) > 0 {
		s.Logf("the proxy:\n%s", strings.Join(lines, "\n"))
	}
}

// addFront opens a front for a node, on a port of its own. With a nil config, it speaks plain HTTP.
func (s *scene) addFront(node string, config *tls.Config) {
	address := fmt.Sprint("127.0.0.1:", testtools.Ports(s, 1)[0])
	s.must(s.proxy.Open(&faultproxy.Front{Address: address, Node: node, TLS: config}))
}

// useTLSProxy replaces the proxy with one that clients reach over TLS.
func (s *scene) useTLSProxy(config *tls.Config) {
	s.newProxy()
	for _, n := range s.cluster.Nodes {
		s.addFront(n.HTTP, config)
	}
}

// endpoints lists the proxy's fronts, as an adapter takes them.
func (s *scene) endpoints() string {
	var urls []string
	for _, f := range s.proxy.Fronts() {
		urls = append(urls, f.URL())
	}
	return strings.Join(urls, ",")
}

func members(x *exchange) bool  { return x.URL.Path == "/v1/cluster" }
func watches(x *exchange) bool  { return x.URL.Path == "/v1/watch" }
func mirrors(x *exchange) bool  { return x.URL.Path == "/v1/mirror" }
func txns(x *exchange) bool     { return x.URL.Path == "/v1/txn" }
func acquires(x *exchange) bool { return hasVerb(x, "acquire") }
func renewals(x *exchange) bool { return hasVerb(x, "renew") }
func releases(x *exchange) bool { return hasVerb(x, "release") }
func cancels(x *exchange) bool  { return hasVerb(x, "cancel") }

func hasVerb(x *exchange, verb string) bool {
	return faultproxy.Changes(x) && strings.HasSuffix(x.URL.Path, "/"+verb)
}

// to matches the requests for a key.
func to(key string) faultproxy.Match {
	return func(x *exchange) bool { return x.URL.Path == "/v1/kv/"+key }
}
