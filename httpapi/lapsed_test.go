package httpapi

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/testca"
)

// certified is a client with a certificate that lasts an hour. It needs a bubble.
type certified struct {
	trust *certs.Source
	state *tls.ConnectionState
	lapse map[string]func() // the ways in which it stops being valid
}

func newCertified(t *testing.T) certified {
	ca, dir, clientsDir := testca.New(t), t.TempDir(), t.TempDir()
	trust, err := certs.Open(certs.Files{CA: ca.Write(dir), ClientCA: ca.Write(clientsDir)}, certs.Options{})
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(ca.Issue(dir, "job", time.Now(), time.Now().Add(time.Hour)))
	if err != nil {
		t.Fatal(err)
	}
	chains, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: trust.ClientConfig().RootCAs, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Hour - 20*time.Second)
	return certified{trust, &tls.ConnectionState{VerifiedChains: chains}, map[string]func(){
		"dropped": func() { testca.New(t).Write(clientsDir); trust.ReloadIfDue() }, // it stays in --tls-ca
		"expired": func() { time.Sleep(20*time.Second + time.Millisecond) },
	}}
}

// open sends a request, and returns when that blocks or has been answered.
func (c certified) open(t *testing.T, h http.Handler, method, target, body string) (*http.Request, <-chan *httptest.ResponseRecorder) {
	r, w := httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(body)), httptest.NewRecorder()
	r.TLS = c.state
	r.Header.Set("Authorization", bearer("all"))
	done := make(chan *httptest.ResponseRecorder, 1)
	go func() { h.ServeHTTP(w, r); done <- w }()
	synctest.Wait()
	return r, done
}

const certifiedWait = `{"holder":"y","wait_ms":300000}`

func TestWhatIsOpenEndsWithItsClientCertificate(t *testing.T) {
	for _, how := range []string{"dropped", "expired", "dropped with permissions", "expired with permissions"} {
		t.Run(how, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, node := newCertified(t), newMemory("n1")
				opts := Options{TLS: c.trust}
				how, guarded := strings.CutSuffix(how, " with permissions")
				if guarded {
					_, h := newGuardedHandler(t, nil)
					opts.Access = h.auth.access
				}
				h := New(node, opts)
				defer h.Close()
				r, holds := c.open(t, h, "POST", "/v1/leases/a/acquire", `{"holder":"x","ttl_ms":600000}`)
				_, waits := c.open(t, h, "POST", "/v1/leases/a/acquire", certifiedWait)
				_, watches := c.open(t, h, "GET", "/v1/watch", "")
				if w := <-holds; w.Code != 200 || len(waits)+len(watches) > 0 {
					t.Fatalf("with a valid certificate: %d %s; %d requests have ended", w.Code, w.Body, len(waits)+len(watches))
				}

				c.lapse[how]()
				if synctest.Wait(); len(waits) == 0 {
					t.Fatal("the wait goes on")
				}
				if w := <-waits; w.Code != http.StatusGatewayTimeout || !strings.Contains(w.Body.String(), "certificate") { // so its client repeats it
					t.Errorf("the wait got %d %s", w.Code, w.Body)
				}
				(&api{t, node, h, nil}).unchecked("POST", "/v1/leases/secret/acquire", strings.NewReader(`{"holder":"x"}`), "all", 200)
				time.Sleep(watchHeartbeat)
				if synctest.Wait(); len(watches) == 0 || strings.Contains((<-watches).Body.String(), "secret") {
					t.Error("the watch goes on")
				}
				if _, reads := c.open(t, h, "GET", "/v1/leases", ""); (<-reads).Code != http.StatusServiceUnavailable {
					t.Error("another request is answered")
				}
				if _, err := (&operationStream{h: h, r: r}).Accept(t.Context(), []byte(getLine)); err == nil || !strings.Contains(err.Error(), "certificate") {
					t.Errorf("an operation of a stream got %v", err)
				}
			})
		})
	}
}

func TestAForwardedWaitEndsWithItsClientCertificate(t *testing.T) {
	alsoOnTrunks(t, TestAForwardedWaitEndsWithItsClientCertificate)
	for _, how := range []string{"dropped", "expired"} {
		inFakeTime(t, answersAfter(0), func(t *testing.T, f *follower) {
			c := newCertified(t)
			f.auth.tls = c.trust
			_, waits := c.open(t, f, "POST", "/v1/leases/a/acquire", certifiedWait)
			early := len(waits)
			c.lapse[how]()
			if synctest.Wait(); early > 0 || len(waits) == 0 {
				t.Fatalf("%s: the wait did not end then", how)
			}
			if w := <-waits; w.Code != http.StatusGatewayTimeout || !strings.Contains(w.Body.String(), "certificate") {
				t.Errorf("%s: got %d %s", how, w.Code, w.Body)
			}
		})
	}
}

// unchecked is do for a body that is no string, without the OpenAPI document.
func (a *api) unchecked(method, target string, body io.Reader, principal string, want int) *httptest.ResponseRecorder {
	a.t.Helper()
	r, w := httptest.NewRequest(method, target, body), httptest.NewRecorder()
	r.Header.Set("Authorization", bearer(principal))
	if a.handler.ServeHTTP(w, r); w.Code != want {
		a.t.Errorf("%s %s: got %d %s, want %d", method, target, w.Code, w.Body, want)
	}
	return w
}

// meanwhile is a part of a body that has no bytes.
type meanwhile func()

func (m meanwhile) Read([]byte) (int, error) { m(); return 0, io.EOF }

func TestASlowUploadDoesNotOutlastItsCredentials(t *testing.T) {
	for _, tt := range []struct {
		edit             func(*access.Policy)
		acquire, restore int
	}{
		{func(p *access.Policy) { p.Principals["ops"].Backup = true }, 200, 200},
		{func(p *access.Policy) { p.Principals["all"].TokenHash = access.Hash("new") }, 401, 401},
		{func(p *access.Policy) { p.Principals["all"].TokenExpires = time.Now() }, 401, 401},
		{func(p *access.Policy) { delete(p.Principals, "all") }, 401, 401},
		{func(p *access.Policy) { p.Principals["all"].Admin = false }, 200, 403},
	} {
		for target, want := range map[string]int{"/v1/leases/a/acquire": tt.acquire, "/v1/snapshot/restore": tt.restore} {
			bubble.Test(t, func(t *testing.T) {
				node, h := newGuardedHandler(t, nil)
				a, body := &api{t, node, h, nil}, `{"holder":"x"}`
				go h.auth.access.Run(t.Context())
				if strings.HasSuffix(target, "restore") {
					body = a.unchecked("GET", "/v1/snapshot", nil, "all", 200).Body.String()
				}
				before := node.index()
				a.unchecked("POST", target, io.MultiReader(strings.NewReader(body[:5]), meanwhile(func() { a.editPermissions(tt.edit) }), strings.NewReader(body[5:])), "all", want)
				if changed := node.index() != before; changed != (want == 200) {
					t.Errorf("%s got %d; changed: %t", target, want, changed)
				}
			})
		}
	}
}
