package multiplex

import (
	"bytes"
	"errors"
	"net"
	"testing"
	"testing/synctest"

	"fencepost/httpapi/internal/admission"
)

// floodedSocket has all its input ready, and takes any output.
type floodedSocket struct {
	net.Conn
	input *bytes.Reader
}

func (s floodedSocket) Read(b []byte) (int, error)  { return s.input.Read(b) }
func (s floodedSocket) Write(b []byte) (int, error) { return len(b), nil }
func (s floodedSocket) CloseWrite() error           { return nil }

func TestP15_InputAfterTheFarewellIsDrainedInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, maxLine = 1 << 20, 100
		s := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits})
		defer s.Close()
		_, pipe := net.Pipe()
		socket := floodedSocket{Conn: pipe, input: bytes.NewReader(make([]byte, size))}
		s.low <- struct{}{} // another connection has the turn

		ended := make(chan error, 1)
		go func() { ended <- s.Serve(socket, socket, maxLine, &echo{}) }()
		synctest.Wait()
		if got := size - maxLine - socket.input.Len(); got != admission.StepBytes {
			t.Errorf("%d bytes were drained in one turn, want %d", got, admission.StepBytes)
		}

		<-s.low
		if why := <-ended; !errors.Is(why, ErrLineTooLong) || socket.input.Len() != 0 {
			t.Errorf("got %v with %d bytes unread, want ErrLineTooLong with none", why, socket.input.Len())
		}
	})
}
