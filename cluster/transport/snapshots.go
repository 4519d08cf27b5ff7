package transport

import (
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// withIdleTimeout makes an incoming snapshot fail when no data arrives for SnapshotIdle. Raft reads it on
// its main goroutine, without a deadline. So a leader that freezes or is cut off in the middle would
// keep this node from voting for the next one.
func (rc *receiver) withIdleTimeout(rpc raft.RPC) raft.RPC {
	idle := rc.node.SnapshotIdle
	if rpc.Reader == nil || idle == 0 {
		return rpc
	}
	r, w := net.Pipe()
	answer := make(chan raft.RPCResponse, 1)
	drained := make(chan struct{})
	go func() { // ends with the snapshot or its connection
		defer close(drained)
		_, _ = io.Copy(w, rpc.Reader) // Raft notices a snapshot that is too short
		w.Close()
		_, _ = io.Copy(io.Discard, rpc.Reader)
	}()
	go func() {
		select {
		case a := <-answer:
			r.Close()
			<-drained // after the answer, the connection is read for the next message
			rpc.RespChan <- a
		case <-rc.closed:
			r.Close()
		}
	}()
	return raft.RPC{Command: rpc.Command, Reader: idleReader{r, idle}, RespChan: answer}
}

// idleReader fails for good once a read has waited for idle.
type idleReader struct {
	pipe net.Conn
	idle time.Duration
}

func (r idleReader) Read(b []byte) (int, error) {
	_ = r.pipe.SetReadDeadline(time.Now().Add(r.idle)) // fails on a closed pipe, which Read reports
	n, err := r.pipe.Read(b)
	if err != nil {
		r.pipe.Close()
	}
	return n, err
}
