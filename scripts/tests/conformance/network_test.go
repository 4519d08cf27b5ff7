//go:build conformance && linux

package conformance

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testnet"
)

// privateNetwork moves the adapters into a network where the nodes have these addresses, all with
// port 7001. They don't name their members, so only DNS can tell a client of them.
func (s *scene) privateNetwork(conf *tls.Config, hosts ...string) {
	nodes := s.proxy.Fronts()
	s.network = testnet.New(s)
	s.newProxy()
	for i, host := range hosts {
		s.must(s.proxy.Open(&faultproxy.Front{Address: host + ":7001", Node: nodes[i%len(nodes)].Node, TLS: conf}))
	}
	s.proxy.Inject(members, faultproxy.ErrorPage(http.StatusNotFound))
}

func everyKindOfBadAddress(s *scene) {
	// Resolvers sort the addresses that are most like 127.0.0.1 to the front.
	hosts := []string{"127.0.0.2", "127.0.0.3", "127.0.1.1"}
	s.privateNetwork(nil, hosts...)
	s.network.Name("locks", hosts...)
	count := 0
	use := func() {
		count++
		name := s.name(fmt.Sprint("job", count))
		lease := s.connect(fields{"endpoints": "http://locks:7001"}).ask(name, time.Hour, 0)
		lease.token()
		lease.put(name, "v").want("ok")
		lease.finish()
	}
	for _, verdict := range []string{"drop", "reject with tcp reset"} {
		rule := s.network.Filter("ip daddr { 127.0.0.2, 127.0.0.3 } tcp dport 7001", verdict)
		s.until("the client tries a bad address", func() bool { use(); return rule.Packets() > 0 })
		rule.Remove()
	}
	for _, do := range []faultproxy.Action{faultproxy.Hang, faultproxy.Trickle, faultproxy.Refuse("no_leader")} {
		bad := s.proxy.Inject(faultproxy.BadNodes(1, acquires), do)
		use()
		bad.Landed(s)
		bad.Remove()
	}
}

func nameMovesToAnotherAddress(s *scene) {
	s.privateNetwork(nil, "127.0.1.1", "127.0.1.2")
	s.network.Name("locks", "127.0.1.1")
	lease := s.connect(fields{"endpoints": "http://locks:7001"}).hold(s.name("job"), time.Hour)
	s.network.Name("locks", "127.0.1.2")
	old := s.network.Filter("ip daddr 127.0.1.1", "drop")
	lease.put(s.name("k"), "v").want("ok")
	lease.finish()
	if old.Packets() == 0 && len(s.proxy.Seen(func(x *exchange) bool { return faultproxy.Changes(x) && x.Front.Address == "127.0.1.2:7001" })) == 0 {
		s.Error("the fault did not land")
	}
}

func firstNameServerIsSilent(s *scene) {
	hosts := []string{"127.0.1.1", "127.0.1.2", "127.0.1.3"}
	s.privateNetwork(nil, hosts...)
	for i, name := range []string{"a", "b", "c"} {
		s.network.Name(name, hosts[i])
	}
	s.network.DNS[0].Silence(true)
	lease := s.connect(fields{"endpoints": "http://a:7001,http://b:7001,http://c:7001"}).ask(s.name("job"), longTTL, 0)
	lease.token()
	s.renewed(lease)
	lease.finish()
	equal(s, "the silent name server was asked", s.network.DNS[0].Unanswered() > 0, true)
}

// No lookup succeeds any more, and the address in use goes silent. So the renewal needs a new connection.
func allNameServersAreSilent(s *scene) {
	hosts := []string{"127.0.1.1", "127.0.1.2", "127.0.1.3"}
	s.privateNetwork(nil, hosts...)
	s.network.Name("locks", hosts...)
	lease := s.connect(fields{"endpoints": "http://locks:7001"}).hold(s.name("job"), longTTL)
	for _, server := range s.network.DNS {
		server.Silence(true)
	}
	hung := s.proxy.Inject(faultproxy.BadNodes(1, renewals), faultproxy.Hang)
	s.renewed(lease)
	hung.Landed(s.timed())
	poll.Eventually(s.TB, "a lookup gets no answer", func() bool { return s.network.DNS[0].Unanswered() > 0 })
	lease.finish()
}

// A client may ignore http_proxy. One that uses it must not pass off its answer as the cluster's.
func forwardProxy(s *scene) {
	s.privateNetwork(nil, "127.0.1.1", "127.0.3.1")
	s.network.Name("locks", "127.0.1.1")
	refusing := s.proxy.Inject(func(x *exchange) bool { return x.Front.Address == "127.0.3.1:7001" }, faultproxy.ErrorPage(http.StatusServiceUnavailable))
	a := s.start("http_proxy=http://user:"+secret+"@127.0.3.1:7001").connect(fields{"endpoints": "http://locks:7001"}, impatient())
	s.until("the client ignores http_proxy, or its error names the proxy", func() bool {
		get := a.get(s.name("k"))
		got := get.result()
		if len(refusing.Hits()) == 0 {
			return got.is("ok")
		}
		get.want("unavailable")
		return strings.Contains(got.Message, "proxy") && strings.Contains(got.Message, "127.0.3.1")
	})
	equal(s, "the proxy's password is shown", a.shows(secret), false)
}

// The certificate has the name locks.test, and the address behind other.test.
func nameIsVerified(s *scene) {
	ca, dir := testca.New(s), s.TempDir()
	cert, err := tls.LoadX509KeyPair(ca.Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "locks.test", "127.0.1.2"))
	s.must(err)
	var wrongName atomic.Bool
	s.privateNetwork(&tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName == "other.test" {
			wrongName.Store(true)
		}
		return &cert, nil
	}}, "127.0.1.1", "127.0.1.2")
	s.network.Name("locks.test", "127.0.1.1")
	s.network.Name("other.test", "127.0.1.2")
	trust := fields{"tls_ca": ca.Write(dir)}

	s.connect(trust, fields{"endpoints": "https://locks.test:7001"}).hold(s.name("job"), time.Hour).finish()
	other := s.connect(trust, fields{"endpoints": "https://other.test:7001"}, impatient())
	s.until("the client meets the certificate", func() bool {
		other.get(s.name("k")).want("unavailable")
		return wrongName.Load()
	})
	for _, x := range s.proxy.Seen(faultproxy.Everything) {
		equal(s, "the host and the server name", x.Host+" "+x.TLS.ServerName, "locks.test:7001 locks.test")
	}
}

// The dot keeps the resolver from trying search domains. It belongs neither in SNI nor in a certificate.
func nameWithATrailingDot(s *scene) {
	ca, dir := testca.New(s), s.TempDir()
	cert, err := tls.LoadX509KeyPair(ca.Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "locks.test"))
	s.must(err)
	s.privateNetwork(&tls.Config{Certificates: []tls.Certificate{cert}}, "127.0.1.1")
	s.network.Name("locks.test", "127.0.1.1")
	s.connect(fields{"tls_ca": ca.Write(dir), "endpoints": "https://locks.test.:7001"}).hold(s.name("job"), time.Hour).finish()
	for _, x := range s.proxy.Seen(faultproxy.Everything) {
		equal(s, "the server name", x.TLS.ServerName, "locks.test")
	}
}
