// Package memraft makes Raft's in-memory transport treat heartbeats as its TCP transport does.
package memraft

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Transport gives heartbeats to the heartbeat handler. The library's in-memory transport queues
// them behind appends, so a follower with a slow disk would look dead.
type Transport struct {
	*raft.InmemTransport
	inbox     chan raft.RPC
	heartbeat atomic.Pointer[func(raft.RPC)]
	closed    chan struct{}
	close     func()
}

// New wraps a transport. The caller must close the result.
func New(inner *raft.InmemTransport) *Transport {
	t := &Transport{InmemTransport: inner, inbox: make(chan raft.RPC), closed: make(chan struct{})}
	t.close = sync.OnceFunc(func() { close(t.closed) })
	go t.receive()
	return t
}

// receive gives each message a goroutine, as each has a connection of its own over TCP.
func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.InmemTransport.Consumer():
			go t.deliver(rpc)
		case <-t.closed:
			return
		}
	}
}

func (t *Transport) deliver(rpc raft.RPC) {
	if handle := t.heartbeat.Load(); handle != nil && *handle != nil && isHeartbeat(rpc.Command) {
		(*handle)(rpc)
		return
	}
	select {
	case t.inbox <- rpc:
	case <-t.closed:
	}
}

func isHeartbeat(command any) bool {
	a, ok := command.(*raft.AppendEntriesRequest)
	return ok && a.Term != 0 && a.PrevLogEntry == 0 && a.PrevLogTerm == 0 && len(a.Entries) == 0 && a.LeaderCommitIndex == 0
}

// Consumer returns the messages that are not heartbeats.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbox }

// SetHeartbeatHandler sets who gets the heartbeats.
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) { t.heartbeat.Store(&handle) }

// Close stops delivering messages. It may be called again.
func (t *Transport) Close() error {
	t.close()
	return t.InmemTransport.Close()
}
