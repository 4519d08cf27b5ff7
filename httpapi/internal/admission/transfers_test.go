package admission

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// Large answers and bodies take only so much memory. For another one the oldest is cut off,
// unless it has only just begun; and there is room when that one has ended, not before.
func TestP15_TransfersAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		budget := newTransfers(100)
		begin := func(bytes int) (f *transfer, ok bool, aborted func() bool) {
			here, there := net.Pipe()
			f = &transfer{budget: budget, conn: here}
			ok, _ = budget.take(f, bytes)
			return f, ok, func() bool {
				_ = there.SetReadDeadline(time.Now())
				_, err := there.Read(make([]byte, 1))
				return err == io.EOF
			}
		}
		first, ok1, firstCut := begin(30)
		second, ok2, secondCut := begin(40)
		if ok, _ := budget.take(first, 60); !ok || !ok1 || !ok2 {
			t.Fatal("no room for what is allowed")
		}
		if _, ok, _ := begin(50); ok || firstCut() {
			t.Error("a transfer that had only just begun was cut off")
		}
		time.Sleep(transferMinAge)
		third, ok3, _ := begin(50)
		if ok3 || !firstCut() || secondCut() {
			t.Errorf("room at once: %v; cut off: the first %v, the second %v; want the first alone", ok3, firstCut(), secondCut())
		}
		admitted := make(chan bool, 1)
		go func() { admitted <- budget.wait(t.Context(), third, 50) }()
		synctest.Wait()
		budget.end(first)
		if !<-admitted || budget.room != 10 {
			t.Errorf("the next one was not let in, or room for %d is left, want 10", budget.room)
		}
		budget.end(second)
		budget.end(third)
		if budget.room != 100 || budget.active.Len() != 0 {
			t.Errorf("room for %d, %d under way", budget.room, budget.active.Len())
		}
	})
}

func TestP15_WhoTransfersMostLosesSome(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		large := newTransfers(100)
		var abort []*hostConn
		begin := func(client string, bytes int) *transfer {
			f := &transfer{budget: large, client: client, conn: &hostConn{host: client, all: &abort}}
			large.take(f, bytes)
			return f
		}
		begin("honest", 10)
		begin("greedy", 40)
		begin("greedy", 50)
		time.Sleep(transferMinAge)
		begin("other", 10)
		if len(abort) != 1 || abort[0].host != "greedy" {
			t.Errorf("cut off: %v", abort)
		}
	})
}

type hostConn struct {
	net.Conn
	host string
	all  *[]*hostConn // that were closed
}

func (c *hostConn) Close() error {
	*c.all = append(*c.all, c)
	return nil
}
