package transport

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

// watchedConn tells a test when a read of the socket has timed out.
type watchedConn struct {
	socket
	timedOut chan struct{}
}

func (c watchedConn) Read(b []byte) (int, error) {
	n, err := c.socket.Read(b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		select {
		case c.timedOut <- struct{}{}:
		default:
		}
	}
	return n, err
}

// eagerPair returns a connection from dialTCP, its other end, and a function that waits for a read's next retry.
func eagerPair(t *testing.T) (dialled, accepted net.Conn, awaitRetry func()) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialled, err = dialTCP(l.Addr().String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialled.Close() })
	accepted, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { accepted.Close() })
	eager, ok := dialled.(*eagerConn)
	if !ok {
		t.Fatalf("dialTCP returned a %T, whose reads depend on the poller", dialled)
	}
	timedOut := make(chan struct{})
	eager.socket = watchedConn{eager.socket, timedOut}
	return dialled, accepted, func() {
		t.Helper()
		select {
		case <-timedOut:
		case <-time.After(time.Minute):
			t.Fatal("the waiting read did not try its socket again")
		}
	}
}

// readOneByte begins a read, and returns a function that waits for its error.
func readOneByte(t *testing.T, c net.Conn) (result func() error) {
	done := make(chan error, 1)
	go func() {
		_, err := c.Read(make([]byte, 1))
		done <- err
	}()
	return func() error {
		t.Helper()
		select {
		case err := <-done:
			return err
		case <-time.After(time.Minute):
			t.Fatal("the read did not end")
			return nil
		}
	}
}

// wantNetTimeout checks that err is the error of a plain TCP connection at its deadline.
func wantNetTimeout(t *testing.T, err error) {
	t.Helper()
	op, ok := err.(*net.OpError)
	if !ok || op.Op != "read" || !op.Timeout() || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %#v, want net's own timeout of a read", err)
	}
}

func TestAnAcceptedConnectionIsEagerAfterItsGreeting(t *testing.T) {
	opened, err := Open("127.0.0.1:0", Options{Advertise: "127.0.0.1:1", Log: hclog.NewNullLogger()})
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	if _, ok := opened.layer.Listener.(eagerListener); !ok {
		t.Errorf("Open listens with a %T", opened.layer.Listener)
	}

	layer, address := listening(t, Options{ClusterID: "c1"})
	dialled, err := layer.Dial(address, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer dialled.Close()
	accepted, err := layer.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if got := accepted.(*eagerConn).interval; got != requestInterval {
		t.Errorf("after its greeting, the connection's interval is %s, want %s", got, requestInterval)
	}
}

func TestAWaitingReadRetriesUnnoticed(t *testing.T) {
	for name, deadline := range map[string]time.Time{"without a deadline": {}, "before its deadline": time.Now().Add(time.Hour)} {
		t.Run(name, func(t *testing.T) {
			c, peer, awaitRetry := eagerPair(t)
			c.SetDeadline(deadline)
			result := readOneByte(t, c)
			awaitRetry()
			awaitRetry()
			peer.Write([]byte{1})
			if err := result(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestAnEagerReadTimesOutAtItsDeadline(t *testing.T) {
	for _, wait := range []time.Duration{-time.Second, answerInterval / 4, 3 * answerInterval} {
		c, peer, _ := eagerPair(t)
		deadline := time.Now().Add(wait)
		c.SetReadDeadline(deadline)
		wantNetTimeout(t, readOneByte(t, c)())
		if early := time.Until(deadline); early > 0 {
			t.Errorf("a deadline in %s ended the read %s early", wait, early)
		}

		peer.Write([]byte{1})
		wantNetTimeout(t, readOneByte(t, c)())
		c.SetReadDeadline(time.Time{})
		if err := readOneByte(t, c)(); err != nil {
			t.Errorf("after the deadline was lifted: %v", err)
		}
	}
}

func TestADeadlineThatIsSetDuringAnEagerReadEndsIt(t *testing.T) {
	c, _, awaitRetry := eagerPair(t)
	result := readOneByte(t, c)
	awaitRetry()
	c.SetDeadline(time.Now())
	wantNetTimeout(t, result())
}

func TestADeadlineThatIsSetDuringAnEagerReadLeavesItsRetries(t *testing.T) {
	c, peer, awaitRetry := eagerPair(t)
	result := readOneByte(t, c)
	for _, deadline := range []time.Time{time.Now().Add(time.Hour), {}} {
		awaitRetry()
		c.SetDeadline(deadline)
	}
	awaitRetry()
	peer.Close()
	if err := result(); err != io.EOF {
		t.Fatalf("got %v, want EOF", err)
	}
}

func TestCloseEndsAnEagerRead(t *testing.T) {
	c, _, awaitRetry := eagerPair(t)
	result := readOneByte(t, c)
	awaitRetry()
	c.Close()
	for _, err := range []error{result(), readOneByte(t, c)(), c.SetDeadline(time.Now())} {
		if !errors.Is(err, net.ErrClosed) {
			t.Errorf("got %v, want net.ErrClosed", err)
		}
	}
}

func TestRetriesOfAReadLeaveTheWriteDeadline(t *testing.T) {
	c, _, awaitRetry := eagerPair(t)
	readOneByte(t, c)
	awaitRetry()
	if _, err := c.Write([]byte{1}); err != nil {
		t.Fatalf("without a deadline: %v", err)
	}
	c.SetDeadline(time.Now())
	if _, err := c.Write([]byte{1}); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("after the deadline: got %v, want a timeout", err)
	}
}

func TestEagerReadsGetEveryByteOnce(t *testing.T) {
	const parts, partSize = 10, 100 << 10
	c, peer, awaitRetry := eagerPair(t)
	want := make([]byte, parts*partSize)
	rand.Read(want)
	var got []byte
	var readErr error
	var reader sync.WaitGroup
	reader.Go(func() { got, readErr = io.ReadAll(c) })

	for i := range parts {
		awaitRetry()
		c.SetDeadline(time.Now().Add(time.Hour))
		if _, err := peer.Write(want[i*partSize:][:partSize]); err != nil {
			t.Fatal(err)
		}
	}
	peer.Close()
	reader.Wait()

	if readErr != nil || !bytes.Equal(got, want) {
		t.Fatalf("read %d of %d bytes, or others than were sent: %v", len(got), len(want), readErr)
	}
}
