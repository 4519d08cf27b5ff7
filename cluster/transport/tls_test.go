package transport

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/testca"
)

// Whoever has a certificate of a dropped CA can't go on with a connection that is open. Others can.
func TestDroppingACAClosesItsConnections(t *testing.T) {
	t.Parallel()
	old, next := testca.New(t), testca.New(t)
	oldPEM, _ := os.ReadFile(old.Write(t.TempDir()))
	nextPEM, _ := os.ReadFile(next.Write(t.TempDir()))
	trusted := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(trusted, append(oldPEM, nextPEM...), 0o600); err != nil {
		t.Fatal(err)
	}
	var ahead atomic.Int64
	node := func(ca *testca.CA) Options {
		cert, key := ca.Issue(t.TempDir(), "n", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour), "127.0.0.1")
		now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		s, err := certs.Open(certs.Files{Cert: cert, Key: key, CA: trusted, ClientCA: trusted}, certs.Options{Now: now})
		if err != nil {
			t.Fatal(err)
		}
		return Options{ClusterID: "c", TLS: s}
	}
	own := node(next)
	listener, address := listening(t, own)
	connect := func(ca *testca.CA) (dialled io.Writer, accepted io.Reader) {
		peer, _ := listening(t, node(ca))
		out, err := peer.Dial(address, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		in, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { out.Close(); in.Close() })
		in.SetDeadline(time.Now().Add(time.Minute))
		return out, in
	}
	_, fromOld := connect(old)
	toListener, fromNext := connect(next)

	if err := os.WriteFile(trusted, nextPEM, 0o600); err != nil {
		t.Fatal(err)
	}
	ahead.Store(int64(time.Minute))
	own.TLS.ReloadIfDue()
	if _, err := fromOld.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the old CA's connection is still open: %v", err)
	}
	toListener.Write([]byte("x"))
	if _, err := fromNext.Read(make([]byte, 1)); err != nil {
		t.Errorf("the new CA's connection: %v", err)
	}
}
