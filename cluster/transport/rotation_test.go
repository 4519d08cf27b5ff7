package transport

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// letters is a Keyring whose secrets are single letters.
type letters struct{ atomic.Value }

func (l *letters) NodeSecrets() []string { return strings.Split(l.Load().(string), "") }

func TestTwoNodesTakeTheNewestSecretThatBothHave(t *testing.T) {
	for _, tt := range []struct{ dialer, listener, want string }{
		{"A", "AB", "A"}, {"AB", "A", "A"}, {"AB", "AB", "B"}, {"AB", "B", "B"}, {"B", "AB", "B"}, {"ABCD", "DE", "D"}, {"A", "B", ""}, {"AB", "CD", ""},
	} {
		a, b := net.Pipe()
		listened := make(chan string, 1)
		go func() {
			secret, _ := proveAsListener(b, strings.Split(tt.listener, ""), "c1")
			b.Close()
			listened <- secret
		}()
		got, _ := proveAsDialer(a, strings.Split(tt.dialer, ""), "c1")
		if a.Close(); got != tt.want || <-listened != tt.want {
			t.Errorf("%s dials %s: got %q, want %q on both sides", tt.dialer, tt.listener, got, tt.want)
		}
	}
	if got := hintedSecret([]string{"A", "B"}, make([]byte, challengeBytes)); got != "A" {
		t.Errorf("a dialer without hints gets %s", got)
	}
}

// connected returns both ends of a connection that was made with the secret A.
func connected(t *testing.T) (dialer, listener *letters, out, in net.Conn, accepts *streamLayer) {
	dialer, listener = new(letters), new(letters)
	dialer.Store("A")
	listener.Store("A")
	dials, _ := listening(t, Options{ClusterID: "c", Secrets: dialer})
	accepts, addr := listening(t, Options{ClusterID: "c", Secrets: listener})
	out, err := dials.Dial(addr, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	in = <-accepts.greeted
	t.Cleanup(func() { out.Close(); in.Close() })
	return dialer, listener, out, in, accepts
}

func TestAnOpenConnectionEndsWithItsSecret(t *testing.T) {
	dialer, listener, out, in, _ := connected(t)
	io.WriteString(in, "x")
	io.WriteString(out, "x")
	dialer.Store("B")
	listener.Store("B")
	for name, c := range map[string]net.Conn{"listener": in, "dialer": out} {
		if n, err := c.Read(make([]byte, 1)); n != 0 || !errors.Is(err, errSecretDropped) {
			t.Errorf("the %s reads %d bytes, %v", name, n, err)
		}
		if n, err := io.WriteString(c, "x"); n != 0 || !errors.Is(err, errSecretDropped) {
			t.Errorf("the %s writes %d bytes, %v", name, n, err)
		}
	}
}

// The listener has finished the rotation while the connection was idle in Raft's pool.
func TestARotationCostsNoExchange(t *testing.T) {
	for _, has := range []string{"AB", "B"} {
		dialer, listener, out, _, accepts := connected(t)
		dialer.Store(has)
		listener.Store("B")
		out.(*reconnectingConn).lastAttemptAt = time.Now().Add(-reconnectEvery)
		out.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.WriteString(out, "x"); err != nil || out.(*reconnectingConn).secret != "B" {
			t.Fatalf("with %s: the connection was not renewed: %v", has, err)
		}
		in := <-accepts.greeted
		if _, err := io.ReadFull(in, make([]byte, 1)); err != nil {
			t.Errorf("with %s: %v", has, err)
		}
		in.Close()
	}
}
