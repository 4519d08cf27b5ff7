package cluster

import (
	"sync"

	"fencepost/cluster/datadir"
)

// identity holds the node's name, id and cluster, and the other facts that it stores in its data directory.
type identity struct {
	dir *datadir.Dir // nil in simulations
	mu  sync.Mutex   // guards id
	id  datadir.Identity

	// formerClusterID and formerID are the ids that a recovered node had before the recovery, and are otherwise
	// empty. They are set before the node starts, and never change.
	formerClusterID, formerID string

	saving sync.Mutex // held by update, so that no change overwrites another
}

func (i *identity) get() datadir.Identity {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// become saves id to disk, and then makes it the node's identity. It must not run concurrently with other changes.
func (i *identity) become(id datadir.Identity) error {
	if i.dir != nil {
		if err := i.dir.Save(id); err != nil {
			return err
		}
	}
	i.set(id)
	return nil
}

// set makes id the node's identity, without saving it.
func (i *identity) set(id datadir.Identity) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = id
}

// update applies change to the identity, and saves the result. Unlike become, it is safe while other goroutines
// make changes too.
func (i *identity) update(change func(*datadir.Identity)) error {
	i.saving.Lock()
	defer i.saving.Unlock()
	id := i.get()
	change(&id)
	return i.become(id)
}
