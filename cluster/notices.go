package cluster

import (
	"maps"
	"sync"
	"time"
)

// noticeLife is how long a notice is shown after its cause was last seen. Nodes ask about once a second.
const noticeLife = 10 * time.Second

// notices are what this node has lately found wrong with members, itself included. There is one
// for each member at most.
type notices struct {
	mu   sync.Mutex // guards byID
	byID map[string]notice
}

type notice struct {
	text string
	at   time.Time
}

func (n *notices) set(id, text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byID == nil {
		n.byID = map[string]notice{}
	}
	maps.DeleteFunc(n.byID, func(_ string, old notice) bool { return time.Since(old.at) > noticeLife })
	n.byID[id] = notice{text[:min(len(text), maxReasonBytes)], time.Now()}
}

func (n *notices) clear(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.byID, id)
}

// get returns "" if there is none.
func (n *notices) get(id string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if found := n.byID[id]; time.Since(found.at) <= noticeLife {
		return found.text
	}
	return ""
}
