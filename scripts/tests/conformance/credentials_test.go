//go:build conformance && linux

package conformance

import (
	"crypto/tls"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testca"
)

const secret = "made-up-s3cret"

// secured prepares a cluster with TLS and permissions. Clients reach it without the proxy.
func (s *scene) secured() *nodes.TestCluster {
	config := s.config()
	config.TLS, config.Permissions = true, true
	return nodes.Prepare(s.TB, config)
}

// worksWithin checks that the client is the principal who may use the case's names, and no others.
func (s *scene) worksWithin(a *adapter) {
	lease := a.hold(s.name("job"), time.Hour)
	lease.put(s.name("k"), "v").want("ok")
	equal(s, "the value", string(a.get(s.name("k")).want("ok").Value), "v")
	equal(s, "the first event", a.send("watch", fields{"prefix": s.name(""), "from": lease.token()}).event("seen").Kind, "granted")
	a.get("foreign").want("refused forbidden")
	a.send("watch", fields{"prefix": "foreign", "from": 1}).want("refused forbidden")
	lease.finish()
}

func (s *scene) permissions() []string {
	return []string{"--acquire", s.prefix, "--read", s.prefix, "--write", s.prefix, "--watch", s.prefix}
}

func bearerTokens(s *scene) {
	c := s.secured()
	token, err := c.AddPrincipal("worker", s.permissions()...)
	s.must(err)
	c.StartAll()
	settings := fields{"endpoints": " " + strings.Join(c.URLs(), ", ") + "\r\n", "tls_ca": c.CAFile}

	a := s.connect(settings, fields{"auth_token": token + "\r\n"})
	s.worksWithin(a)
	equal(s, "the token is shown", a.shows(token), false)

	s.connect(settings).get(s.name("k")).want("refused unauthenticated")
	s.connect(settings, fields{"auth_token": secret}).get(s.name("k")).want("refused unauthenticated")
	s.refusesTheCertificate(s.connect(settings, impatient(), fields{"auth_token": token, "tls_ca": testca.New(s).Write(s.TempDir())}))
	delete(settings, "tls_ca")
	s.refusesTheCertificate(s.connect(settings, impatient(), fields{"auth_token": token}))
}

func (s *scene) refusesTheCertificate(a *adapter) {
	s.until("the error is about the certificate", func() bool {
		return strings.Contains(strings.ToLower(a.ask(s.name("job"), time.Hour, 0).want("unavailable").Message), "certificate")
	})
}

func clientCertificates(s *scene) {
	c, ca, dir := s.secured(), testca.New(s), s.TempDir()
	var trusted []byte // the nodes are each other's clients, too
	for _, file := range []string{c.CAFile, ca.Write(dir)} {
		pem, err := os.ReadFile(file)
		s.must(err)
		trusted = append(trusted, pem...)
	}
	s.must(os.WriteFile(filepath.Join(dir, "trusted"), trusted, 0o600))
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags, "--tls-client-ca", filepath.Join(dir, "trusted"))
	}
	cert, key := ca.Issue(dir, "worker", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	pair, err := tls.LoadX509KeyPair(cert, key)
	s.must(err)
	c.TLS.Certificates = []tls.Certificate{pair}
	_, err = c.AddPrincipal("worker", append(s.permissions(), "--certificate", "worker")...)
	s.must(err)
	c.StartAll()
	settings := fields{"endpoints": strings.Join(c.URLs(), ","), "tls_ca": c.CAFile}

	s.worksWithin(s.connect(settings, fields{"tls_cert": cert, "tls_key": key}))
	s.connect(settings, impatient()).get(s.name("k")).want("unavailable")
}

func secretsStaySecret(s *scene) {
	a := s.connect(impatient(), fields{"auth_token": secret})
	s.try(trial{"an error page that quotes the request", func(key string) (*call, *fault) {
		f := s.proxy.Inject(to(key), faultproxy.ErrorPage(http.StatusBadGateway))
		return a.get(key), f
	}, "unavailable", ""})
	equal(s, "the token is shown after an error page", a.shows(secret), false)

	for what, settings := range map[string]fields{
		"a token with a line break":      {"endpoints": s.endpoints(), "auth_token": secret + "\n" + secret},
		"the password in a bad endpoint": {"endpoints": "http://user:" + secret + "@127.0.0.1:port"},
	} {
		a := s.start()
		a.send("connect", settings, impatient()).want("failed")
		equal(s, what+" is shown", a.shows(secret), false)
	}

	// A client may reject this endpoint, or use it without the password.
	a = s.start()
	if a.send("connect", fields{"endpoints": "http://user:" + secret + "@" + s.proxy.Fronts()[0].Address}, impatient()).result().is("ok") {
		key := s.name("without-password")
		reads := s.proxy.Inject(to(key), faultproxy.ErrorPage(http.StatusBadGateway))
		s.until("a read is sent", func() bool {
			a.get(key).want("unavailable")
			return len(reads.Hits()) > 0
		})
		equal(s, "the Authorization header", reads.Hits()[0].Header.Get("Authorization"), "")
	}
	equal(s, "the password in an endpoint is shown", a.shows(secret), false)
}
