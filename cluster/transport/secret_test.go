package transport

import (
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Only two sides with the same secret, in the same cluster, come together.
func TestBothSidesProveTheSecret(t *testing.T) {
	for _, tt := range []struct {
		name                      string
		dialer, dialerCluster     string
		listener, listenerCluster string
		ok                        bool
	}{
		{"the same", "s", "c1", "s", "c1", true},
		{"another secret", "x", "c1", "s", "c1", false},
		{"another cluster", "s", "c2", "s", "c1", false},
	} {
		a, b := net.Pipe()
		listened := make(chan error, 1)
		go func() {
			_, err := proveAsListener(b, []string{tt.listener}, tt.listenerCluster)
			b.Close()
			listened <- err
		}()
		_, err := proveAsDialer(a, []string{tt.dialer}, tt.dialerCluster)
		a.Close()
		if err2 := <-listened; (err == nil) != tt.ok || (err2 == nil) != tt.ok {
			t.Errorf("%s: %v, %v", tt.name, err, err2)
		}
	}
}

// Whoever sends back what it gets proves nothing.
func TestAMirrorKnowsNoSecret(t *testing.T) {
	a, b := net.Pipe()
	defer a.Close()
	go func() {
		defer b.Close()
		io.CopyN(b, b, challengeBytes)
		b.Write(make([]byte, 32))
	}()
	if _, err := proveAsDialer(a, []string{"s"}, "c1"); !errors.Is(err, errSecret) {
		t.Errorf("got %v", err)
	}
}

// Whoever listens where a dead node was can't pass a node's proof on to another node.
func TestAProofIsForOneNode(t *testing.T) {
	o := Options{ClusterID: strings.Repeat("1", 32), Secret: strings.Repeat("s", 40)}
	n1, _ := listening(t, o)
	n2, addr := listening(t, o)
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer dead.Close()
	refused := make(chan error, 1)
	go func() {
		a, errA := dead.Accept()
		b, errB := net.Dial("tcp", string(addr))
		if errA != nil || errB != nil {
			refused <- nil
			return
		}
		defer a.Close()
		defer b.Close()
		io.CopyN(b, a, int64(len(greetingMagic)+len(o.ClusterID)+challengeBytes)) // n1's challenge
		io.CopyN(a, b, challengeBytes+sha256.Size)                                // n2's answer
		_, err := io.CopyN(b, a, sha256.Size)                                     // n1's proof
		refused <- err
	}()
	if c, err := n1.Dial(raft.ServerAddress(dead.Addr().String()), 10*time.Second); err == nil {
		c.Close()
		t.Error("n1 takes a stranger for n2")
	}
	if err := <-refused; err == nil {
		t.Error("n1 has proved itself to n2, by a stranger")
	}
	if c, err := n1.Dial(addr, 10*time.Second); err != nil {
		t.Errorf("n1 does not reach n2: %v", err)
	} else {
		c.Close()
		(<-n2.greeted).Close()
	}
}

func TestSilenceIsNotBlamedOnTheSecret(t *testing.T) {
	here, there := net.Pipe()
	defer there.Close()
	here.SetDeadline(time.Now())
	if _, err := proveAsListener(here, []string{"s"}, "c1"); err == nil || errors.Is(err, errSecret) {
		t.Errorf("got %v, want a timeout", err)
	}
}
