package lifecycle

import (
	"sync"

	"fencepost/cluster/datadir"
)

// Identity holds the node's name, id and cluster, and the other facts that it stores in its data directory.
type Identity struct {
	Dir *datadir.Dir // nil in simulations
	mu  sync.Mutex   // guards id
	id  datadir.Identity

	// FormerClusterID and FormerID are the ids that a recovered node had before the recovery, and are otherwise
	// empty. They are set before the node starts, and never change.
	FormerClusterID, FormerID string

	saving sync.Mutex // held by Update, so that no change overwrites another
}

func (i *Identity) Get() datadir.Identity {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// Become saves id to disk, and then makes it the node's identity. It must not run concurrently with other changes.
func (i *Identity) Become(id datadir.Identity) error {
	if i.Dir != nil {
		if err := i.Dir.Save(id); err != nil {
			return err
		}
	}
	i.Set(id)
	return nil
}

// Set makes id the node's identity, without saving it.
func (i *Identity) Set(id datadir.Identity) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = id
}

// Update applies change to the identity, and saves the result. Unlike Become, it is safe while other goroutines
// make changes too.
func (i *Identity) Update(change func(*datadir.Identity)) error {
	i.saving.Lock()
	defer i.saving.Unlock()
	id := i.Get()
	change(&id)
	return i.Become(id)
}
