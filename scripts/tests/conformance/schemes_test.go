//go:build conformance && linux

package conformance

import (
	"strings"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

const clearTextWarning = "does not use TLS"

func tlsSettingsMeanHTTPS(s *scene) {
	c := s.secured()
	token, err := c.AddPrincipal("worker", s.permissions()...)
	s.must(err)
	c.StartAll()

	a := s.connect(fields{"endpoints": " " + c.Nodes[0].HTTP + " , " + c.Nodes[1].HTTP, "tls_ca": c.CAFile, "auth_token": token})

	s.worksWithin(a)
	equal(s, "the warnings", a.logged(clearTextWarning), 0)
}

// The fronts of the proxy speak plain HTTP, so any request that they see has come in clear text.
func noFallbackToPlainHTTP(s *scene) {
	first, second := s.proxy.Fronts()[0].Address, s.proxy.Fronts()[1].Address
	ca := testca.New(s).Write(s.TempDir())
	for what, settings := range map[string]fields{
		"a CA":                          {"endpoints": first, "tls_ca": ca},
		"another endpoint's https":      {"endpoints": first + ", HTTPS://" + second},
		"a CA, and no proxy":            {"endpoints": s.cluster.Nodes[0].HTTP, "tls_ca": ca},
		"a CA, and a node that is down": {"endpoints": first + "," + strings.TrimPrefix(testtools.DeadURL(s), "http://"), "tls_ca": ca},
	} {
		a := s.connect(settings, impatient(), fields{"auth_token": secret})
		s.until("with "+what+", the error names the cure", func() bool {
			return strings.Contains(a.ask(s.name("job"), time.Hour, 0).want("unavailable").Message, "with http://")
		})
		equal(s, "the requests in clear text with "+what, len(s.proxy.Seen(faultproxy.Everything)), 0)
	}

	s.connect(fields{"endpoints": first, "auth_token": secret}).get(s.name("k")).want("ok")
	s.connect(fields{"endpoints": "http://" + first, "tls_ca": ca}).get(s.name("k")).want("ok")
	equal(s, "the proxy sees requests in clear text", len(s.proxy.Seen(faultproxy.Everything)) > 0, true)
}

func clearTextIsNamed(s *scene) {
	c := s.secured()
	c.StartAll()
	first, second := c.Nodes[0].HTTP, c.Nodes[1].HTTP

	tokenAlone := s.connect(fields{"endpoints": first, "auth_token": secret})
	onlySecure := s.connect(fields{"endpoints": "https://" + first, "tls_ca": c.CAFile})
	withCA := s.connect(fields{"endpoints": "http://" + first + ",http://" + second, "tls_ca": c.CAFile, "auth_token": secret})
	mixed := s.connect(fields{"endpoints": "https://" + first + ",http://" + second})

	withCA.awaitLog(clearTextWarning, first, second, "https://")
	mixed.awaitLog(clearTextWarning, second)
	equal(s, "the warnings about the secure endpoint", mixed.logged(clearTextWarning, first), 0)
	s.until("the error names the cure, and no proxy", func() bool { // the node may close the connection before its answer is read
		message := withCA.get(s.name("k")).result().Message
		return strings.Contains(message, "with https://") && !strings.Contains(message, "proxy")
	})
	equal(s, "the warnings with a CA", withCA.logged(clearTextWarning), 1)
	equal(s, "the warnings with a token alone", tokenAlone.logged(clearTextWarning), 0)
	equal(s, "the warnings with only a secure endpoint", onlySecure.logged(clearTextWarning), 0)
}
