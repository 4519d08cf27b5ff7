package certs_test

import (
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/testca"
)

func TestNoRequestUsesAPooledConnectionOfADroppedCA(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	pair, err := tls.LoadX509KeyPair(b.ca.Issue(b.dir, "n2", b.now().Add(-day), b.now().Add(day), "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	peer := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	peer.TLS, peer.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}}, log.New(io.Discard, "", 0)
	peer.StartTLS()
	defer peer.Close()
	s := b.open(certs.Files{CA: b.files("n2").CA}, "")
	c := &http.Client{Transport: s.Following(&http.Transport{DialTLSContext: s.DialTLS(time.Minute)})}
	defer c.CloseIdleConnections()
	get := func() error {
		resp, err := c.Get(peer.URL)
		if err == nil {
			resp.Body.Close()
		}
		return err
	}
	if err := get(); err != nil {
		t.Fatal(err)
	}

	changed := s.Changed()
	testca.New(t).Write(b.dir)
	b.pass(time.Minute)
	s.ReloadIfDue()
	<-changed
	if err := get(); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("got %v, want an unknown authority", err)
	}
}
