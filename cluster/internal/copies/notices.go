package copies

import (
	"maps"
	"sync"
	"time"
)

// noticeTTL is how long a notice is shown after its cause was last seen. A lasting cause is seen again and
// again, because nodes repeat their probes and registrations about once a second.
const noticeTTL = 10 * time.Second

// maxNoticeBytes limits the length of a notice, and of the evidence that another node sends.
const maxNoticeBytes = 1000

// notices holds short-lived warnings about members, this node included, which the status shows as cluster.Member.Problem.
// An example is that a copy of the member is running. Each member has at most one notice.
type notices struct {
	mu   sync.Mutex // guards byID
	byID map[string]notice
}

type notice struct {
	text string
	at   time.Time
}

// set replaces the notice for the member with this id, and drops all expired notices.
func (n *notices) set(id, text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byID == nil {
		n.byID = map[string]notice{}
	}
	maps.DeleteFunc(n.byID, func(_ string, old notice) bool { return time.Since(old.at) > noticeTTL })
	n.byID[id] = notice{text[:min(len(text), maxNoticeBytes)], time.Now()} // long texts are cut off
}

func (n *notices) clear(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.byID, id)
}

// get returns the notice for the member with this id, or "" if there is none or it has expired.
func (n *notices) get(id string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if found := n.byID[id]; time.Since(found.at) <= noticeTTL {
		return found.text
	}
	return ""
}
