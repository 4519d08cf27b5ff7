//go:build linux

package testbed

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"

	"fencepost/httpapi/wire"
)

// A Tap records a client that uses its own transport: its plain requests and its streams. It has a
// proxy in front of each node, and keeps the client from learning the nodes' own addresses. It passes on no cancel.
type Tap struct {
	URLs    []string // for the client
	servers []*httptest.Server
	running sync.WaitGroup // requests, with those that became streams
}

// NewTap starts a Tap that records under this name.
func (c *Cluster) NewTap(name string) (*Tap, error) {
	t, tapOf := new(Tap), map[string]string{}
	recorded := c.Recorder.Transport(name, &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 16, TLSClientConfig: c.Worker.TLS})
	serverTLS, err := c.launcher.ProxyTLS("127.0.0.1")
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		target, err := url.Parse(n.URL())
		if err != nil {
			t.Close()
			return nil, err
		}
		proxy := &httputil.ReverseProxy{
			Transport: recorded, ErrorLog: log.New(io.Discard, "", 0),
			Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) },
			ModifyResponse: func(r *http.Response) error {
				r.Header.Set(wire.HeaderLeader, tapOf[r.Header.Get(wire.HeaderLeader)])
				return nil
			},
			ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		}
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			t.running.Add(1)
			defer t.running.Done()
			// The judges would take the cancel of an abandoned attempt for one of the leader's own.
			if r.URL.Path == "/v1/cluster" || strings.HasSuffix(r.URL.Path, "/cancel") {
				http.NotFound(w, r)
				return
			}
			proxy.ServeHTTP(w, r)
		}))
		s.Config.ErrorLog = proxy.ErrorLog
		if c.Secure {
			s.TLS = serverTLS
			s.StartTLS()
		} else {
			s.Start()
		}
		t.servers, t.URLs, tapOf[n.URL()] = append(t.servers, s), append(t.URLs, s.URL), s.URL
	}
	return t, nil
}

// Close waits until all has been recorded. Close the client first.
func (t *Tap) Close() {
	for _, s := range t.servers {
		s.Close()
	}
	t.running.Wait()
}
