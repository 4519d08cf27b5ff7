package mirror

import (
	"slices"
	"sync"

	"fencepost/fsm"
)

// MaxViews limits how many views a node has at a time, because each keeps in memory the keys that were overwritten or
// deleted since it was taken.
//
// A mirror never waits for a view, and never loses one. If it gets none, it reads its next piece from the state, and
// asks again. So slow clients can't keep quick ones out, which need no view to finish a step. They don't abort each
// other either, and those that have fallen behind share the next view that becomes available. A slow client
// that gets none for long is disconnected (ErrTooSlow), and can try another node.
const MaxViews = 2

// State is the node's state. The node must append an entry's events to the feed while it has the state locked.
type State interface {
	View(visit func(*fsm.State))          // locks the state for reading
	ViewExclusive(visit func(*fsm.State)) // locks it for writing
}

// A Source is what all mirrors of a node share. Its methods may be called from any goroutine.
type Source struct {
	state      State
	pieceItems int

	mu    sync.Mutex // guards views, and the readers of each
	views []*view    // those in use, oldest first
}

// A view is a copy-on-write copy of the state's contents.
type view struct {
	contents fsm.Contents
	readers  int
}

// NewSource returns the Source for a node's state. pieceItems is PieceItems, unless a test wants smaller pieces.
func NewSource(state State, pieceItems int) *Source {
	return &Source{state: state, pieceItems: pieceItems}
}

// acquireView returns a view that is at least as new as index, or nil if none is available. The caller must release
// it.
func (s *Source) acquireView(index uint64) *view {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.views); n == 0 || s.views[n-1].contents.Index() < index {
		if n == MaxViews {
			return nil
		}
		s.state.ViewExclusive(func(state *fsm.State) { s.views = append(s.views, &view{contents: state.CopyContents()}) })
	}
	newest := s.views[len(s.views)-1]
	newest.readers++
	return newest
}

func (s *Source) releaseView(v *view) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.readers--
	s.views = slices.DeleteFunc(s.views, func(v *view) bool { return v.readers == 0 })
}
