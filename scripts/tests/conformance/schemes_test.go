//go:build conformance && linux

package conformance

import (
	"os"
	"path/filepath"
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

// Only the text of a host counts, so a name stands for another machine although it resolves to a loopback address.
// The front speaks plain HTTP, so any request that it sees has come in clear text.
func authTokenMeansHTTPS(s *scene) {
	s.privateNetwork(nil, "127.0.1.1")
	for _, name := range []string{"locks", "localhost.test", "127.0.1.1.test"} {
		s.network.Name(name, "127.0.1.1")
	}
	tokenFile := filepath.Join(s.TempDir(), "token")
	s.must(os.WriteFile(tokenFile, []byte(secret), 0o600))

	for what, settings := range map[string]fields{
		"an auth token":                      {"endpoints": "locks:7001", "auth_token": secret},
		"a token's file":                     {"endpoints": "locks:7001", "auth_token_file": tokenFile},
		"a loopback endpoint, too":           {"endpoints": "127.0.1.1:7001,locks:7001", "auth_token": secret},
		"a name that begins with localhost":  {"endpoints": "localhost.test:7001", "auth_token": secret},
		"a name that begins like an address": {"endpoints": "127.0.1.1.test:7001", "auth_token": secret},
	} {
		a := s.connect(settings, impatient())
		s.until("with "+what+", the error names the cure", func() bool {
			return strings.Contains(a.get(s.name("k")).want("unavailable").Message, "with http://")
		})
		equal(s, "the requests in clear text with "+what, len(s.proxy.Seen(faultproxy.Everything)), 0)
	}
}

// The fronts speak plain HTTP, so a call succeeds only if the client uses that.
func authTokenKeepsPlainHTTP(s *scene) {
	s.privateNetwork(nil, "127.0.0.1", "127.0.1.1")
	s.network.Name("locks", "127.0.1.1")
	s.network.Name("other", "127.0.1.1")

	for what, settings := range map[string]fields{
		"no auth token":                    {"endpoints": "locks:7001"},
		"loopback":                         {"endpoints": "LocalHost:7001,127.0.1.1:7001,[::1]:7001", "auth_token": secret},
		"http":                             {"endpoints": "http://locks:7001", "auth_token": secret},
		"loopback beside another's http":   {"endpoints": "127.0.1.1:7001,http://locks:7002", "auth_token": secret},
		"http beside an endpoint with TLS": {"endpoints": "http://locks:7001,other:7001", "auth_token": secret},
	} {
		a := s.connect(settings)
		a.get(s.name("k")).want("ok")
		equal(s, "the warnings with "+what, a.logged(clearTextWarning), 0)
	}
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
