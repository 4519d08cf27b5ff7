package client

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/testca"
)

// tlsRig is a server that notes which certificate its client shows, and that client's files.
type tlsRig struct {
	t             *testing.T
	url           string
	authority     *testca.CA
	ca, cert, key string
	shown         atomic.Value // a common name
}

func newTLSRig(t *testing.T, host string) *tlsRig {
	r, dir := &tlsRig{t: t, authority: testca.New(t)}, t.TempDir()
	r.ca = r.authority.Write(dir)
	r.cert, r.key = r.authority.Issue(dir, "first", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	pair := must(tls.LoadX509KeyPair(r.authority.Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), host)))
	s := httptest.NewUnstartedServer(withoutDiscovery(func(w http.ResponseWriter, q *http.Request) {
		r.shown.Store(q.TLS.PeerCertificates[0].Subject.CommonName)
		ok(granted)(w, q)
	}))
	s.TLS, s.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert}, slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	s.StartTLS()
	t.Cleanup(s.Close)
	r.url = s.URL
	return r
}

func (r *tlsRig) client(url string, opts ...Option) *Client {
	return newClient(r.t, []string{url}, append(opts, WithTLSFiles(r.ca, r.cert, r.key), WithoutRetry(), WithAttemptTimeout(time.Minute))...)
}

// want checks what a call shows once the files have been reread; "": it refuses the server.
func (r *tlsRig) want(c *Client, step, shown string) {
	r.t.Helper()
	for range 2 { // the first may have begun before the change
		c.caller.Credentials.Reread(r.t.Context(), 0, time.Minute)
	}
	var err error
	var untrusted *tls.CertificateVerificationError
	for range 20 { // a handshake can time out, and localhost may have an address without a server
		_, err = c.Grant(within(r.t, time.Minute), "a")
		if o, ok := errors.AsType[*OutcomeError](err); !ok || errors.As(o.Last, &untrusted) {
			break
		}
	}
	if shown == "" && untrusted == nil || shown != "" && (err != nil || r.shown.Load() != shown) {
		r.t.Fatalf("%s: got %v and %v, want %q", step, r.shown.Load(), err, shown)
	}
}

func textOf(path string) string { return string(must(os.ReadFile(path))) }

func TestTheCAFileIsReread(t *testing.T) {
	t.Parallel()
	for _, host := range []string{"127.0.0.1", "localhost"} {
		r := newTLSRig(t, host)
		c := r.client(strings.Replace(r.url, "127.0.0.1", host, 1))
		right, other := textOf(r.ca), textOf(testca.New(t).Write(t.TempDir()))
		for _, step := range [][3]string{
			{"as at first", right, "first"},
			{"empty", "", "first"},
			{"cut off in the second certificate", other + right[:100], "first"},
			{"removed, with a connection open", other, ""},
			{"both, saved on Windows", "\ufeff" + strings.ReplaceAll(right+other, "\n", "\r\n"), "first"},
		} {
			writeFile(t, r.ca, step[1])
			r.want(c, step[0], step[2])
		}
	}
}

func TestACertificateIsTakenWithItsKey(t *testing.T) {
	t.Parallel()
	r, now := newTLSRig(t, "127.0.0.1"), time.Now()
	c := r.client(r.url, WithTLS(&tls.Config{ClientSessionCache: tls.NewLRUClientSessionCache(1)}))
	r.want(c, "at first", "first")
	cert, key := r.authority.Issue(t.TempDir(), "second", now.Add(-time.Hour), now.Add(time.Hour))
	writeFile(t, r.cert, textOf(cert))
	r.want(c, "without its key", "first")
	writeFile(t, r.key, textOf(key))
	r.want(c, "with its key", "second")
	cert, key = r.authority.Issue(t.TempDir(), "early", now.Add(time.Hour), now.Add(2*time.Hour))
	writeFile(t, r.cert, textOf(cert))
	writeFile(t, r.key, textOf(key))
	r.want(c, "not valid yet", "second")
	os.Remove(r.key)
	writeFile(t, r.ca, textOf(testca.New(t).Write(t.TempDir())))
	r.want(c, "a broken pair does not hold up the CA", "")
}

func TestNamesAreVerifiedAfterAReload(t *testing.T) {
	t.Parallel()
	r := newTLSRig(t, "node.example")
	byAddress, byName := r.client(r.url), r.client(r.url, WithTLS(&tls.Config{ServerName: "node.example"}))
	for _, step := range []string{"at first", "reloaded"} {
		r.want(byAddress, step, "")
		r.want(byName, step, "first")
		writeFile(t, r.ca, textOf(r.ca)+"\n")
	}
}
