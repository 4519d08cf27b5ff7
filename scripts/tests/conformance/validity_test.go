//go:build conformance && linux

package conformance

import (
	"crypto/tls"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
)

// An issuer's clock is ahead, or somebody copies an old file. The proxy takes any certificate, to see which is shown.
func invalidReplacement(s *scene) {
	ca, dir, now := testca.New(s), s.TempDir(), time.Now()
	node, err := tls.LoadX509KeyPair(ca.Issue(dir, "node", now.Add(-time.Hour), now.Add(time.Hour), "127.0.0.1"))
	s.must(err)
	s.useTLSProxy(&tls.Config{Certificates: []tls.Certificate{node}, ClientAuth: tls.RequireAnyClientCert})
	install := func(name string, from, to time.Time) string {
		cert, key := ca.Issue(dir, name, from, to)
		return s.replaceFile(dir+"/pair", s.readFile(cert)+s.readFile(key))
	}
	showing := func(name string) faultproxy.Match {
		return func(x *exchange) bool { return x.TLS.PeerCertificates[0].Subject.CommonName == name }
	}
	pair, token := install("first", now.Add(-time.Hour), now.Add(time.Hour)), s.replaceFile(dir+"/token", "first")
	a := s.connect(fields{
		"endpoints": s.endpoints(),
		"tls_ca":    ca.Write(dir), "tls_cert": pair, "tls_key": pair, "auth_token_file": token,
	})
	readUntil := func(what string, m faultproxy.Match) {
		poll.Eventually(s.TB, what, func() bool {
			a.get(s.name("k")).want("ok")
			return len(s.proxy.Seen(m)) > 0
		})
	}
	readUntil("the first certificate is shown", showing("first"))

	for name, from := range map[string]time.Time{"early": now.Add(24 * time.Hour), "expired": now.Add(-24 * time.Hour)} {
		install(name, from, from.Add(time.Hour))
		for _, next := range []string{name + "1", name + "2"} { // a new token shows that the files were reread
			s.replaceFile(token, next)
			readUntil("the files are reread", bearing(next))
		}
		equal(s, "requests with the certificate "+name, len(s.proxy.Seen(showing(name))), 0)
	}
	install("second", now.Add(-time.Hour), now.AddDate(50, 0, 0)) // dates from 2050 on have another form
	readUntil("a valid certificate is taken", showing("second"))
}
