package multiplex

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// echo answers each line with itself, once proceed is closed.
type echo struct {
	accepted atomic.Int64
	proceed  chan struct{}
	panics   bool
}

func (e *echo) Accept(_ context.Context, line []byte) (Operation, error) {
	e.accepted.Add(1)
	line = bytes.Clone(line)
	return func(ctx context.Context, b []byte) []byte {
		if e.panics {
			panic("planned")
		}
		select {
		case <-e.proceed:
		case <-ctx.Done():
		}
		return append(b, line...)
	}, nil
}

func (*echo) Read(r *bufio.Reader) ([]byte, error) { return r.ReadSlice('\n') }

func (*echo) Ready(context.Context) {}

func (*echo) Farewell(_ context.Context, why error) []byte { return []byte(why.Error() + "\n") }

// connect sends so many lines on a new connection, as fast as they are read.
func connect(s *Server, e *echo, lines, size int) (peer net.Conn, ended <-chan error) {
	peer, socket := net.Pipe()
	why := make(chan error, 1)
	go func() { why <- s.Serve(socket, socket, 4*UnitBytes, e) }()
	go func() {
		for i := range lines {
			if _, err := fmt.Fprintf(peer, "%0*d\n", size-1, i); err != nil {
				return
			}
		}
	}()
	synctest.Wait()
	return peer, why
}

func TestP15_OperationsAndBytesInFlightAreBounded(t *testing.T) {
	for size, want := range map[int]int64{10: ConnUnits, 3 * UnitBytes: ConnUnits / 4} {
		synctest.Test(t, func(t *testing.T) {
			s, e := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits}), &echo{proceed: make(chan struct{})}
			defer s.Close()
			peer, _ := connect(s, e, 2*ConnUnits, size)
			defer peer.Close()
			close(e.proceed)
			if synctest.Wait(); e.accepted.Load() != want { // they have ended, but nobody has read their answers
				t.Errorf("lines of %d bytes: %d are in flight, want %d", size, e.accepted.Load(), want)
			}
			seen := map[string]bool{}
			for lines := bufio.NewScanner(peer); len(seen) < 2*ConnUnits && lines.Scan(); {
				seen[lines.Text()] = true
			}
			if synctest.Wait(); len(seen) != 2*ConnUnits || s.units.Load() != 0 {
				t.Errorf("%d different answers, and %d units are left", len(seen), s.units.Load())
			}
		})
	}
}

func TestP15_GreedyConnectionsKeepNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, greedy, honest := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits}), &echo{}, &echo{}
		defer s.Close()
		const count = NodeUnits/ConnUnits + 4
		for range count {
			peer, _ := connect(s, greedy, ConnUnits, 3*UnitBytes)
			defer peer.Close()
		}
		if got := s.units.Load(); got < NodeUnits || got > 2*NodeUnits {
			t.Errorf("%d units are in flight", got)
		}
		peer, _ := connect(s, honest, ConnUnits, 4)
		defer peer.Close()
		if got := honest.accepted.Load(); got != NodeUnits/(count+1) {
			t.Errorf("another connection has %d in flight, want its share", got)
		}
	})
}

func TestP15_APeerThatDoesNotReadIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, e := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits}), &echo{proceed: make(chan struct{})}
		defer s.Close()
		close(e.proceed)
		began := time.Now()
		_, ended := connect(s, e, 2*ConnUnits, 10)
		if why, took := <-ended, time.Since(began); !errors.Is(why, ErrNotReading) || took < WriteBound || took > WriteBound+time.Second || s.units.Load() != 0 {
			t.Errorf("ended with %v after %s, and %d units are left", why, took, s.units.Load())
		}
	})
}

func TestCloseAnswersWhatWasAcceptedAndWaitsForNoPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits})
		reads, _ := connect(s, &echo{}, 1, 2)
		connect(s, &echo{}, 1, 2)
		got := make(chan []byte, 1)
		go func() { all, _ := io.ReadAll(reads); got <- all }()
		began := time.Now()
		s.Close()
		if all := string(<-got); all != "0\nserver closed\n" || time.Since(began) > lingerBound {
			t.Errorf("got %q after %s", all, time.Since(began))
		}
	})
}

func TestP10_APanicBreaksItsConnectionWithoutAFarewell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Limits{ConnUnits: ConnUnits, NodeUnits: NodeUnits})
		defer s.Close()
		peer, ended := connect(s, &echo{panics: true}, 1, 2)
		if got, _ := io.ReadAll(peer); len(got) > 0 || !errors.Is(<-ended, ErrPanic) {
			t.Errorf("got %q", got)
		}
	})
}
