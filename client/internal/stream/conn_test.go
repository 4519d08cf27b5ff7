package stream

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/wire"
)

// Neither a node that has stopped reading, nor one that doesn't answer, keeps a caller.
func TestASilentStreamKeepsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		p, ran := newConn(near, time.Second, nil), make(chan struct{})
		go func() { p.Run(); close(ran) }()
		began := time.Now()
		var sent []*operation
		for range wire.MaxStreamUnits {
			sent = append(sent, p.send(&wire.StreamRequest{Value: make([]byte, wire.MaxStreamRead)}, nil))
			synctest.Wait()
		}
		if time.Since(began) > 0 || sent[len(sent)-1] != nil {
			t.Errorf("sending took %s, or has no limit", time.Since(began))
		}
		<-sent[0].done
		<-ran
		if !errors.Is(sent[0].err, ErrTimeout) || time.Since(began) != time.Second {
			t.Errorf("got %v after %s", sent[0].err, time.Since(began))
		}
		if _, err := far.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is open")
		}
	})
}

// Only a grant that has arrived may be cancelled: else the caller's retry could be the attempt that is meant.
func TestP7_OnlyALateSuccessIsGivenBack(t *testing.T) {
	for answer, want := range map[string]bool{
		`{"id":1,"index":1,"result":{}}`: true, `{"id":1,"index":1,"problem":{"code":"outcome_unknown"}}`: false, `broken`: false,
	} {
		for _, overdue := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				p := newConn(near, time.Second, nil)
				ran := make(chan struct{})
				late := false
				go func() { p.Run(); close(ran) }()
				go io.Copy(io.Discard, far)
				op := p.send(&wire.StreamRequest{}, func() { late = true })
				time.Sleep(time.Second / 2)
				p.send(&wire.StreamRequest{}, nil) // keeps the connection open
				if overdue {
					<-op.done
				} else if !p.abandon(1) {
					t.Error("it has an answer")
				}
				io.WriteString(far, answer+"\n")
				if <-ran; late != want {
					t.Errorf("%s, overdue %v: given back %v", answer, overdue, late)
				}
			})
		}
	}
}
