package trunk

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/internal/connection"
)

// slowInput is the input of a busy node, which gets to read each frame only after a while.
type slowInput struct {
	socket net.Conn
	sent   chan int // the size of each frame that is in the kernel
}

func (s slowInput) Read(b []byte) (int, error) {
	size, ok := <-s.sent
	if !ok {
		return 0, io.EOF
	}
	time.Sleep(catchUpBound / 4)
	return io.ReadFull(s.socket, b[:size])
}

// The socket is real, so that the kernel can be asked, and the time is fake.
func TestP12_ACancelThatHasArrivedCountsBeforeItIsRead(t *testing.T) {
	listener, err := net.Listen("unix", t.TempDir()+"/s")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	follower, err := net.Dial("unix", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer follower.Close()
	socket, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		input := slowInput{socket, make(chan int, 1)}
		send := func(f []byte) {
			follower.Write(f)
			input.sent <- len(f)
		}
		s := NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			defer close(input.sent)
			began := time.Now()
			if connection.Gone(r.Context()) || time.Since(began) > 0 {
				t.Errorf("a client that is there counts as gone, or the check took %s", time.Since(began))
			}
			send(framed(kindCancel, 1, ""))
			if !connection.Gone(r.Context()) {
				t.Error("the cancel was overlooked")
			}
		}))
		defer s.Close()
		send(framed(kindRequest, 1, texts("POST", "/", "n1", "")))
		upgrade := func() (net.Conn, io.Reader, error) { return socket, input, nil }
		s.Serve(Opening{Request: httptest.NewRequest("GET", "/", nil), Traffic: Ordinary, Upgrade: upgrade, Recheck: func() error { return nil }})
	})
}
