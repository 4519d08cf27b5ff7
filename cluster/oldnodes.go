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
	// maxTooOld is how many refused nodes the status names at most.
	maxTooOld = 16
	// tooOldTTL is how long the status names a node after it was refused. A refused node that is not a member keeps
	// running and retries every second, so it stays listed. A refused member exits at the first entry that it does
	// not understand, and can't retry. So it is listed for as long as it is down, even beyond tooOldTTL.
	tooOldTTL = 10 * time.Second
)

// tooOldNodes remembers, for the status, the nodes that this leader has refused because they don't understand the
// cluster's log format. The zero value is ready to use.
type tooOldNodes struct {
	mu     sync.Mutex // guards byName
	byName map[string]tooOldNode
}

type tooOldNode struct {
	id      string
	why     error
	refused time.Time
}

// add records that node was just refused. If the list is full, it drops the node that was refused longest ago.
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

// problems returns a sentence for each refused node that is still to be named, in name order. It returns nil
// unless this node leads.
func (t *tooOldNodes) problems(mb *member) (problems []string) {
	if mb == nil || mb.raft.State() != raft.Leader {
		return nil
	}
	t.mu.Lock()
	nodes := maps.Clone(t.byName)
	t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		n := nodes[name]
		_, isMember := mb.server(n.id)
		down := isMember && !mb.answersHeartbeats(n.id)
		if down || time.Since(n.refused) < tooOldTTL {
			problems = append(problems, name+" is refused: "+n.why.Error())
		}
	}
	return problems
}
