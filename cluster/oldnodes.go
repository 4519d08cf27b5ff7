package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm/fsmpb"
)

const (
	// maxTooOld is how many refused nodes the status names.
	maxTooOld = 16
	// tooOldLife is how long the status names a node after its refusal. One that runs asks again
	// every second. A member exits instead, so it is named for as long as it is down.
	tooOldLife = 10 * time.Second
)

// tooOldNodes are the nodes that this leader has refused for their version. The zero value is ready.
type tooOldNodes struct {
	mu     sync.Mutex // guards byName
	byName map[string]tooOldNode
}

type tooOldNode struct {
	id      string
	why     error
	refused time.Time
}

func (t *tooOldNodes) add(node *fsmpb.Node, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byName == nil {
		t.byName = map[string]tooOldNode{}
	}
	if _, known := t.byName[node.Name]; !known && len(t.byName) == maxTooOld {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(t.byName)), func(a, b string) int {
			return t.byName[a].refused.Compare(t.byName[b].refused)
		})
		delete(t.byName, oldest)
	}
	t.byName[node.Name] = tooOldNode{id: node.Id, why: why, refused: time.Now()}
}

func (t *tooOldNodes) forget(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byName, name)
}

// problems has a sentence for each of them, in name order.
func (t *tooOldNodes) problems(mb *member) (problems []string) {
	if mb == nil || mb.raft.State() != raft.Leader {
		return nil
	}
	t.mu.Lock()
	nodes := maps.Clone(t.byName)
	t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		n := nodes[name]
		_, member := mb.server(n.id)
		down := member && !mb.healthy(n.id)
		if down || time.Since(n.refused) < tooOldLife {
			problems = append(problems, name+" is refused: "+n.why.Error())
		}
	}
	return problems
}
