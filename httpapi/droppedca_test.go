package httpapi

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/testca"
)

func TestAnOpenConnectionIsRefusedOnceItsCAIsDropped(t *testing.T) {
	trusted, dropped, dir := testca.New(t), testca.New(t), t.TempDir()
	from, to := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	cert, key := trusted.Issue(dir, "n1", from, to, "127.0.0.1")
	source, err := certs.Open(certs.Files{Cert: cert, Key: key, CA: trusted.Write(dir), ClientCA: trusted.Write(dir)}, certs.Options{Use: "http"})
	if err != nil {
		t.Fatal(err)
	}
	h := New(newMemory("n1"), Options{TLS: source})
	defer h.Close()
	for ca, want := range map[*testca.CA]int{trusted: http.StatusOK, dropped: http.StatusServiceUnavailable} {
		pair, err := tls.LoadX509KeyPair(ca.Issue(t.TempDir(), "job", from, to))
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		if text, err := os.ReadFile(ca.Write(t.TempDir())); err != nil || !roots.AppendCertsFromPEM(text) {
			t.Fatal("no CA file:", err)
		}
		chains, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
		if err != nil {
			t.Fatal(err)
		}
		r, w := httptest.NewRequest(http.MethodGet, "https://127.0.0.1/v1/leases", nil), httptest.NewRecorder()
		r.TLS.VerifiedChains = chains
		if h.ServeHTTP(w, r); w.Code != want {
			t.Errorf("got %d %s, want %d", w.Code, w.Body, want)
		}
		_, err = (&operationStream{h: h, r: r}).Accept(t.Context(), []byte(`{"id":1,"op":"get","name":"k"}`))
		if (err == nil) != (ca == trusted) {
			t.Errorf("on a stream, where a request gets %d: %v", want, err)
		}
	}
}
