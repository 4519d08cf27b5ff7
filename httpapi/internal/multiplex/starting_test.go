package multiplex

import (
	"context"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

// backlog counts the lines that were accepted and whose operations have not begun. Those all
// stand in the scheduler's queue, ahead of a heartbeat.
type backlog struct {
	echo
	accept chan struct{} // Accept waits for its close

	mu               sync.Mutex // guards the counts
	now, most, begun int
}

func (l *backlog) Accept(context.Context, []byte) (Operation, error) {
	l.mu.Lock()
	l.now++
	l.most = max(l.most, l.now)
	l.mu.Unlock()
	<-l.accept
	return func(_ context.Context, b []byte) []byte {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.now--
		l.begun++
		return append(b, '\n')
	}, nil
}

func TestP15_FewOperationsWaitForTheProcessor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const connections, lines = 2 * MaxStarting, 200
		s, l := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits}), &backlog{accept: make(chan struct{})}
		defer s.Close()
		for range connections {
			peer, socket := net.Pipe()
			defer peer.Close()
			go s.Serve(socket, socket, UnitBytes, l)
			go io.WriteString(peer, strings.Repeat("x\n", lines))
			go io.Copy(io.Discard, peer)
		}
		synctest.Wait()
		if l.now != MaxStarting {
			t.Errorf("%d lines are being parsed, want %d", l.now, MaxStarting)
		}
		close(l.accept)
		synctest.Wait()
		// A worker may be preempted just before its operation begins.
		if l.begun != connections*lines || l.most > 2*MaxStarting {
			t.Errorf("%d operations ran, and up to %d waited to begin; want %d, and about %d", l.begun, l.most, connections*lines, MaxStarting)
		}
	})
}
