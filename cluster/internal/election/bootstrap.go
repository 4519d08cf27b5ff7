package election

import (
	"errors"

	"github.com/hashicorp/raft"
)

// currentTermKey is the name under which Raft keeps its term in the stable store.
const currentTermKey = "CurrentTerm"

// Bootstrap stores the first members of a new cluster, unless the node has a log already.
//
// Raft's bootstrap stores term 1, and then the entry with the members. After a crash in between, Raft would mistake the
// stored term for a finished bootstrap, and no node would ever stand for election. So Bootstrap hides a stored term 1
// from Raft's check. That hides no election, because elections begin with term 2.
func Bootstrap(conf *raft.Config, logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore, transport raft.Transport, members raft.Configuration) error {
	err := raft.BootstrapCluster(conf, logs, withoutFirstTerm{stable}, snapshots, transport, members)
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil
	}
	return err
}

// withoutFirstTerm is a stable store that reports a current term of 1 as 0, which means that no term is stored.
type withoutFirstTerm struct{ raft.StableStore }

func (s withoutFirstTerm) GetUint64(key []byte) (uint64, error) {
	value, err := s.StableStore.GetUint64(key)
	if string(key) == currentTermKey && value == 1 {
		return 0, err
	}
	return value, err
}
