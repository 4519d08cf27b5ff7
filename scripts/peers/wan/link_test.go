package wan

import (
	"io"
	"net"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

const roundTrip = 40 * time.Millisecond

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns a link, and both ends of a connection through it.
func connect(t *testing.T) (link *Link, caller, target net.Conn) {
	t.Helper()
	if err := Check(); err != nil {
		t.Skip(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	link, err = New(listener.Addr().String(), roundTrip)
	must(t, err)
	t.Cleanup(func() { must(t, link.Close()) })
	caller, err = net.Dial("tcp", link.Addr())
	must(t, err)
	t.Cleanup(func() { caller.Close() })
	target, err = listener.Accept()
	must(t, err)
	t.Cleanup(func() { target.Close() })
	return link, caller, target
}

func TestPacketsAreDelayedAndCounted(t *testing.T) {
	link, caller, target := connect(t)
	data := make([]byte, 10_000)
	began := time.Now()

	_, err := caller.Write(data)
	must(t, err)
	_, err = io.ReadFull(target, data)
	must(t, err)

	if took := time.Since(began); took < roundTrip/2 {
		t.Errorf("one way took %v, want at least %v", took, roundTrip/2)
	}
	if got := link.Counts(); got.BytesToTarget < 10_000 || got.BytesFromTarget >= got.BytesToTarget || got.Lost != 0 {
		t.Errorf("got %+v for 10,000 bytes to the target", got)
	}
}

func TestLostPacketIsRetransmitted(t *testing.T) {
	link, caller, target := connect(t)
	link.SetLoss(1)

	_, err := caller.Write([]byte("x"))
	must(t, err)
	must(t, poll.Until(t.Context(), time.Minute, func() bool { return link.Counts().Lost >= 1 }))
	must(t, target.SetReadDeadline(time.Now().Add(5*roundTrip)))
	if n, _ := target.Read(make([]byte, 1)); n > 0 {
		t.Fatal("a byte arrived while all packets were lost")
	}
	must(t, target.SetReadDeadline(time.Now().Add(time.Minute)))
	link.SetLoss(0)

	_, err = io.ReadFull(target, make([]byte, 1))
	must(t, err)
}
