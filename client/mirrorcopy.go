package client

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"fencepost/client/internal/events"
)

// A View is what a prefix held at one moment, as [Client.Mirror] yields it. The client never changes a view, so you
// may keep it. Don't change its values, lists of holders or metadata, which it shares with other views.
type View struct {
	Keys   map[string]ViewKey      // by their full names
	Leases map[string][]ViewHolder // the holders of each lease that has any, in the order of their tokens
	Index  uint64                  // the index at which the cluster had this state
	// Current is false while the mirror has no connection to the cluster. The view is then the last one that was known.
	Current bool
}

// A ViewKey is a key in a [View].
type ViewKey struct {
	Value       []byte
	ContentType string // empty if the write gave none
	Version     uint64 // the index of the write that put the value
}

// A ViewHolder is a holder of a lease in a [View].
type ViewHolder struct {
	Token    uint64            // its fencing token
	Holder   string            // its label; see [Holder]
	Metadata map[string]string // see [Metadata]
}

// A mirrorCopy folds a mirror's steps into the newest state. The mirror's goroutine updates it, and the application's
// loop takes views from it. Only taking a view copies the maps, so steps that a slow loop skips cost little.
type mirrorCopy struct {
	changed chan struct{} // wakes the application's loop; has a buffer of one

	mu sync.Mutex // guards what follows, and both states
	// received is the state of the present connection, or nil before its first step. shown is the state from which
	// views are taken, or nil before the first. They are the same, unless the connection is broken or its node is behind.
	received, shown *mirrorState
	hasNews         bool // the next view would differ from the last one that was taken
}

func newMirrorCopy() *mirrorCopy { return &mirrorCopy{changed: make(chan struct{}, 1)} }

// apply applies a complete step or a heartbeat.
func (c *mirrorCopy) apply(step events.Step) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, part := range step.Parts {
		if part.Reset {
			c.received = &mirrorState{cluster: part.ClusterID, keys: map[string]ViewKey{}, leases: map[string][]ViewHolder{}}
		}
		if c.received != nil {
			c.received.apply(part)
		}
	}
	onlyHeartbeat := len(step.Parts) == 0 && c.received == c.shown
	if c.received == nil || onlyHeartbeat {
		return
	}
	c.received.index = step.Index
	behind := c.shown != nil && c.shown.cluster == c.received.cluster && step.Index < c.shown.index
	if !behind {
		c.shown = c.received
		c.announce()
	}
}

// disconnect records that the connection has ended, so that views are no longer current.
func (c *mirrorCopy) disconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shown != nil && c.shown == c.received {
		c.announce()
	}
	c.received = nil
}

// announce wakes the application's loop, without blocking. The caller holds the mutex.
func (c *mirrorCopy) announce() {
	c.hasNews = true
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// takeView returns the newest view, or nil if it has returned that already.
func (c *mirrorCopy) takeView() *View {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasNews {
		return nil
	}
	c.hasNews = false
	return &View{Keys: maps.Clone(c.shown.keys), Leases: maps.Clone(c.shown.leases), Index: c.shown.index, Current: c.shown == c.received}
}

// A mirrorState is the content of a prefix at one index of one cluster.
type mirrorState struct {
	cluster string
	index   uint64
	keys    map[string]ViewKey
	leases  map[string][]ViewHolder // views share these slices, so a change replaces the slice
}

func (s *mirrorState) apply(part events.Changes) {
	for _, k := range part.Keys {
		s.keys[k.Key] = ViewKey{Value: k.Value, ContentType: k.ContentType, Version: k.Version}
	}
	for _, h := range part.Holders {
		s.replaceHolder(h.Lease, h.Token, ViewHolder{Token: h.Token, Holder: h.Holder, Metadata: h.Metadata})
	}
	for _, key := range part.Deleted {
		delete(s.keys, key)
	}
	for _, h := range part.Ended {
		s.replaceHolder(h.Lease, h.Token)
	}
}

// replaceHolder removes the lease's holder with this token, if there is one, and inserts the replacement, if any.
func (s *mirrorState) replaceHolder(lease string, token uint64, replacement ...ViewHolder) {
	holders := s.leases[lease]
	i, found := slices.BinarySearchFunc(holders, token, func(h ViewHolder, token uint64) int { return cmp.Compare(h.Token, token) })
	later := holders[i:]
	if found {
		later = later[1:]
	}
	holders = slices.Concat(holders[:i], replacement, later)
	if len(holders) == 0 {
		delete(s.leases, lease)
		return
	}
	s.leases[lease] = slices.Clip(holders) // so that an application's append can't write into another view
}
