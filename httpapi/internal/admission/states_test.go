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
		const third = (StateBytes - SmallStateBytes) / 3
		control := New()
		receive := func() (*Ticket, chan struct{}, error) {
			conn := notedConn{closed: make(chan struct{})}
			ticket := &Ticket{Control: control, Conn: conn}
			return ticket, conn.closed, ticket.ReserveState(t.Context(), third)
		}
		saving, savingCut, _ := receive()
		saving.StateReceived(third)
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
		next.StateReceived(third)
		if _, _, err := receive(); err == nil {
			t.Error("a fourth state got room")
		}
		if began, small := time.Now(), (&Ticket{Control: control}); small.ReserveState(t.Context(), SmallStateBytes/4) != nil || time.Since(began) > 0 {
			t.Error("a small state has waited for large ones")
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

func TestALargeStateSparesASlowSmallOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		control, conn := New(), notedConn{closed: make(chan struct{})}
		small, large := &Ticket{Control: control, Conn: conn}, &Ticket{Control: control}
		if small.ReserveState(t.Context(), 1<<20) != nil || large.ReserveState(t.Context(), StateBytes/2) != nil {
			t.Fatal("no room")
		}
		large.StateReceived(StateBytes / 2)
		if (&Ticket{Control: control}).ReserveState(t.Context(), StateBytes/2) == nil {
			t.Error("a second large state got room")
		}
		select {
		case <-conn.closed:
			t.Error("the small state was cut off")
		default:
		}
	})
}
