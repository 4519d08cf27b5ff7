package certs_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/certs"
	"fencepost/internal/hangup"
	"fencepost/scripts/testkit/poll"
)

func apiSource(t *testing.T) *certs.Source {
	b := newBench(t)
	b.ca.Issue(b.dir, "n1", b.now().Add(-time.Hour), b.now().Add(time.Hour), "127.0.0.1")
	return b.open(b.files("n1"), "127.0.0.1")
}

// deafConn sends a client's hello, and ends its handshake there.
type deafConn struct{ net.Conn }

func (deafConn) Read([]byte) (int, error) { return 0, errors.New("not listening") }

func sendHello(t *testing.T, address string) *net.TCPConn {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = tls.Client(deafConn{conn}, &tls.Config{ServerName: "127.0.0.1"}).Handshake()
	return conn.(*net.TCPConn)
}

func TestNoHandshakeIsSpentOnAClientThatHasLeft(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client := sendHello(t, l.Addr().String())
	client.CloseWrite() // it can still see what the server sends
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	poll.Eventually(t, "the close arrives", func() bool { return hangup.Closed(accepted) })

	_ = tls.Server(accepted, apiSource(t).ServerConfig()).Handshake()
	accepted.Close()

	const alertBytes = 7
	if answer, _ := io.ReadAll(client); len(answer) > alertBytes {
		t.Errorf("the server has sent %d bytes, want at most an alert", len(answer))
	}
}

func TestStalledHandshakesHoldUpNoOther(t *testing.T) {
	source := apiSource(t)
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = source.ErrorLog(nil)
	server.Listener = tls.NewListener(server.Listener, source.ServerConfig())
	server.Start()
	t.Cleanup(server.Close)
	address := server.Listener.Addr().String()

	for range 20 {
		silent, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { silent.Close() })
		stalled := sendHello(t, address)
		stalled.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := stalled.Read(make([]byte, 1)); err != nil {
			t.Fatalf("a hello got no answer: %v", err)
		}
	}

	conn, err := source.DialTLS(time.Minute)(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got := conn.(*tls.Conn).ConnectionState().NegotiatedProtocol; got != "http/1.1" {
		t.Errorf("the protocol is %q", got)
	}
}

// turnConn calls a function in its handshake's turn, when the server looks whether the client has left.
type turnConn struct {
	net.Conn
	inTurn func()
}

func (c turnConn) SyscallConn() (syscall.RawConn, error) {
	c.inTurn()
	return nil, errors.ErrUnsupported
}

func TestANodesHandshakeGoesBeforeAClients(t *testing.T) {
	source := apiSource(t)
	protocols := map[string][]string{"client": {"http/1.1"}, "node": protocolsOfANode(t)}
	synctest.Test(t, func(t *testing.T) {
		config := source.ServerConfig()
		var order []string
		arrived := make(chan struct{})
		for _, name := range []string{"first", "client", "node"} {
			conn := turnConn{inTurn: func() {
				<-arrived
				order = append(order, name)
			}}
			go config.GetConfigForClient(&tls.ClientHelloInfo{Conn: conn, SupportedProtos: protocols[name]})
			synctest.Wait()
		}
		close(arrived)
		synctest.Wait()
		if want := []string{"first", "node", "client"}; !slices.Equal(order, want) {
			t.Errorf("got %q, want %q", order, want)
		}
	})
}

func protocolsOfANode(t *testing.T) []string {
	offered := make(chan []string, 1)
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = apiSource(t).ErrorLog(nil)
	server.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		offered <- hello.SupportedProtos
		return nil, errors.New("seen enough")
	}}
	server.StartTLS()
	defer server.Close()

	_, _ = apiSource(t).DialTLS(time.Minute)(t.Context(), "tcp", server.Listener.Addr().String())
	return <-offered
}
