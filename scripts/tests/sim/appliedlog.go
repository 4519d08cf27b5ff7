package sim

import (
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/scripts/testkit/check/model"
)

// appliedLog follows the entries that any node has applied, so that a script need not trust a node's state.
type appliedLog struct {
	mu      sync.Mutex // guards all
	index   uint64
	clockMS uint64
	keys    map[string]bool // that a write has named
}

func (a *appliedLog) see(entry *raft.Log) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if entry.Index <= a.index {
		return
	}
	a.index = entry.Index
	command, err := fsm.Decode(entry.Data)
	if err != nil {
		return // the judge reports it
	}
	if command.Term == entry.Term {
		a.clockMS = max(a.clockMS, command.NowMs)
	}
	for _, write := range append(model.Alone(command.GetWrites()), command.GetWrite()) {
		for _, op := range write.GetOps() {
			a.keys[op.Key] = true
		}
	}
}

// clock is the cluster's. It is not behind any entry whose answer has arrived.
func (a *appliedLog) clock() time.Duration {
	time.Sleep(time.Nanosecond) // passes only once the node that has answered has also called see
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Duration(a.clockMS) * time.Millisecond
}

func (a *appliedLog) writtenKeys() map[string]bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.keys)
}
