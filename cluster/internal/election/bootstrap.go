package election

import (
	"errors"

	"github.com/hashicorp/raft"
)

const currentTermKey = "CurrentTerm"

// Bootstrap stores the first members of a new cluster, unless the node has a log already.
//
// Raft stores term 1, and then the entry with the members. After a crash in between, it would take the
// term for a finished bootstrap, and no node would ever stand for election. Elections begin with term 2.
func Bootstrap(conf *raft.Config, logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore, transport raft.Transport, members raft.Configuration) error {
	err := raft.BootstrapCluster(conf, logs, withoutFirstTerm{stable}, snapshots, transport, members)
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil
	}
	return err
}

// withoutFirstTerm reads term 1 as no term.
type withoutFirstTerm struct{ raft.StableStore }

func (s withoutFirstTerm) GetUint64(key []byte) (uint64, error) {
	value, err := s.StableStore.GetUint64(key)
	if string(key) == currentTermKey && value == 1 {
		return 0, err
	}
	return value, err
}
