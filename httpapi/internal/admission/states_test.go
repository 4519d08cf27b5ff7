package admission

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// notedConn is a connection that only notes that it was closed.
type notedConn struct {
	net.Conn
	closed chan struct{}
}

func (c notedConn) Close() error {
	close(c.closed)
	return nil
}

func TestOnlyAStalledStateMakesRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		control := New()
		receive := func() (*Ticket, chan struct{}, error) {
			conn := notedConn{closed: make(chan struct{})}
			ticket := &Ticket{Control: control, Conn: conn}
			return ticket, conn.closed, ticket.ReceiveState(t.Context(), StateBytes/3)
		}
		saving, savingCut, _ := receive()
		saving.StateReceived(StateBytes / 3)
		slow, slowCut, _ := receive()
		stalled, stalledCut, _ := receive()
		go func() {
			<-stalledCut
			stalled.End()
		}()
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range 4 * StateWait / StateStall {
				time.Sleep(StateStall / 2)
				slow.StateProgressed()
			}
		}()
		began := time.Now()
		next, _, err := receive()
		if waited := time.Since(began); err != nil || waited < StateStall {
			t.Fatalf("in the place of the stalled one: got %v after %s", err, waited)
		}
		next.StateReceived(StateBytes / 3)
		if _, _, err := receive(); err == nil {
			t.Error("a fourth state got room")
		}
		select {
		case <-savingCut:
			t.Error("a state that has arrived was cut off")
		case <-slowCut:
			t.Error("a state that makes progress was cut off")
		case <-done:
		}
		<-done
	})
}
