package client

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestATrailingDotIsNotPartOfTheTLSName(t *testing.T) {
	server := httptest.NewTLSServer(withoutDiscovery(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS.ServerName != "example.com" {
			t.Errorf("the client asked for %q", r.TLS.ServerName)
		}
		ok(`{"released":true}`)(w, r)
	}))
	defer server.Close()
	transport := server.Client().Transport.(*http.Transport)
	transport.TLSClientConfig = &tls.Config{RootCAs: transport.TLSClientConfig.RootCAs}
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	c := newClient(t, []string{"https://example.com.:7001"}, WithTransport(transport))
	if _, err := c.Release(within(t, time.Minute), "a", 7); err != nil {
		t.Error(err)
	}
}
