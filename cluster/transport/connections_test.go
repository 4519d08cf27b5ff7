package transport

import (
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/testca"
)

// listening accepts connections on a port of this machine.
func listening(t *testing.T, o Options) (*streamLayer, raft.ServerAddress) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	o.Log, o.Advertise = hclog.NewNullLogger(), l.Addr().String()
	s := newStreamLayer(eagerListener{l}, l.Addr(), dialTCP, o)
	t.Cleanup(func() { s.Close() })
	return s, raft.ServerAddress(l.Addr().String())
}

// Who reaches the Raft port without a certificate of the cluster's authority says
// nothing to Raft: not in plain text, not without a certificate, not with one of another
// authority; nor another cluster with one of this authority.
func TestStrangersCannotSpeakOnTheRaftPort(t *testing.T) {
	dir, otherDir := t.TempDir(), t.TempDir()
	ca, other := testca.New(t), testca.New(t)
	ours := ca.Write(dir)
	theirs := other.Write(otherDir)
	open := func(by *testca.CA, dir, trusts string) *certs.Source {
		t.Helper()
		f := certs.Files{CA: trusts, ClientCA: trusts}
		if by != nil {
			f.Cert, f.Key = by.Issue(dir, "n", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1")
		}
		s, err := certs.Open(f, certs.Options{Use: "raft"})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	id, otherID := fmt.Sprintf("%032d", 1), fmt.Sprintf("%032d", 2)
	mine, addr := listening(t, Options{ClusterID: id, TLS: open(ca, dir, ours)})
	dial := func(id string, c *certs.Source) (net.Conn, error) {
		from := &streamLayer{greeting: greetingMagic + id, dial: dialTCP, tls: newTLSLayer(c)}
		return from.Dial(addr, 5*time.Second)
	}
	for _, stranger := range []struct {
		what, id string
		certs    *certs.Source
	}{
		{"plain text", id, nil},
		{"no certificate", id, open(nil, "", ours)},
		{"a certificate of another authority", id, open(other, otherDir, ours)},
		{"another authority altogether", id, open(other, otherDir, theirs)},
		{"another cluster", otherID, open(ca, dir, ours)},
	} {
		c, err := dial(stranger.id, stranger.certs)
		if err != nil {
			continue // refused in the handshake
		}
		c.SetReadDeadline(time.Now().Add(20 * time.Second))
		_, err = c.Read(make([]byte, 1)) // TLS may have an alert to show, and then it is closed
		if ne, ok := err.(net.Error); err == nil && stranger.certs != nil || ok && ne.Timeout() {
			t.Errorf("%s: answered, or not cut off: %v", stranger.what, err)
		}
		c.Close()
		select {
		case <-mine.greeted:
			t.Fatalf("%s: got through to Raft", stranger.what)
		default:
		}
	}
	c, err := dial(id, open(ca, dir, ours))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	in, err := mine.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	got := make([]byte, 5)
	if _, err := io.ReadFull(in, got); err != nil || string(got) != "hello" {
		t.Fatalf("a member said %q, %v", got, err)
	}
}

// Raft speaks only to its own cluster.
func TestAnotherClustersConnectionIsRefused(t *testing.T) {
	mine, addr := listening(t, Options{ClusterID: fmt.Sprintf("%032d", 1)})
	accepted := make(chan net.Conn, 1)
	go func() {
		for {
			c, err := mine.Accept()
			if err != nil {
				return
			}
			accepted <- c
		}
	}()
	other := &streamLayer{greeting: greetingMagic + fmt.Sprintf("%032d", 2), dial: dialTCP}
	c, err := other.Dial(addr, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetReadDeadline(time.Now().Add(10 * time.Second))
	if _, err := c.Read(make([]byte, 1)); err != io.EOF {
		if ne, ok := err.(net.Error); ok && ne.Timeout() {
			t.Fatal("the connection of another cluster was kept open")
		}
	}
	same, err := mine.Dial(addr, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer same.Close()
	select {
	case c := <-accepted:
		c.Close()
	case <-time.After(10 * time.Second):
		t.Fatal("the own cluster's connection was not accepted")
	}
	select {
	case <-accepted:
		t.Fatal("another cluster's connection got through")
	default:
	}
}

// A large message on a slow link gets the time that its size takes; a small one
// to somebody who does not read does not.
func TestLargeMessagesGetTimeForTheirSize(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c := &sizedConn{Conn: near}
		const size = 16 << 20
		go func() {
			buf := make([]byte, 1<<20)
			for range size / len(buf) {
				time.Sleep(200 * time.Millisecond) // 5 MiB/s
				if _, err := io.ReadFull(far, buf); err != nil {
					return
				}
			}
		}()
		c.SetDeadline(time.Now().Add(500 * time.Millisecond))
		if n, err := c.Write(make([]byte, size)); err != nil || n != size {
			t.Fatalf("wrote %d of %d: %v", n, size, err)
		}
		c.SetDeadline(time.Now().Add(500 * time.Millisecond))
		began := time.Now()
		if _, err := c.Write([]byte("nobody reads this")); err == nil || time.Since(began) != 500*time.Millisecond {
			t.Fatalf("a small message was given %s: %v", time.Since(began), err)
		}
		near.Close()
		far.Close()
	})
}
