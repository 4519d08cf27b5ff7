package transport

import (
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// withIdleTimeout wraps an incoming snapshot so that reading it fails when no data arrives for Node.SnapshotIdle. Other
// messages are returned unchanged. Raft reads a snapshot on its main goroutine, without a deadline. So a leader that
// freezes or is cut off halfway would keep this node from voting for the next leader.
func (rc *receiver) withIdleTimeout(rpc raft.RPC) raft.RPC {
	idle := rc.node.SnapshotIdle
	if rpc.Reader == nil || idle == 0 { // not a snapshot, or no timeout is set
		return rpc
	}
	r, w := net.Pipe() // unlike rpc.Reader, a pipe supports read deadlines
	raftAnswer := make(chan raft.RPCResponse, 1)
	drained := make(chan struct{}) // closed when all of the snapshot's data has been read
	// This goroutine feeds the pipe. It returns when the snapshot or its connection ends.
	go func() {
		defer close(drained)
		_, _ = io.Copy(w, rpc.Reader) // an error needs no handling: Raft notices a snapshot that is too short
		w.Close()
		_, _ = io.Copy(io.Discard, rpc.Reader) // if Raft stopped reading early, discard the rest
	}()
	// This goroutine passes Raft's answer on to the sender.
	go func() {
		select {
		case a := <-raftAnswer:
			r.Close()
			<-drained // the data must be consumed first: after the answer, the connection's next message is read
			rpc.RespChan <- a
		case <-rc.closed: // the transport is shutting down
			r.Close()
		}
	}()
	return raft.RPC{Command: rpc.Command, Reader: idleReader{r, idle}, RespChan: raftAnswer}
}

// idleReader reads from a pipe. Once a read has waited longer than idle, that read and all later ones fail.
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
