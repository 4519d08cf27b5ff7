// Package mirror works out what a node must send to keep a client's copy of a prefix up to date (P17).
//
// The copy consists of items: the keys that have a value, and the holders of leases. It advances in steps. After each
// step, it is what the state had under the prefix at one index. The first step has all items, and a later one only
// those that have changed. A step is sent in pieces of a limited size.
//
// A Mirror keeps no values. It learns from the feed which items have changed, and then reads those from the state. So
// a slow client skips states, and costs no queue.
//
// The state may change between two pieces of a step. The Mirror then sends the changed items again, and ends the step
// only when it has nothing left to send. A slow client might never get there, so a long step continues on a view: a
// copy of the state that doesn't change (views.go).
package mirror

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"fencepost/cluster/feed"
	"fencepost/fsm"
)

const (
	// A piece ends after PieceItems items, or with the item that reaches pieceBytes. That bounds how long the state is
	// locked, and how much a client that doesn't read keeps in memory. Clients accept 1 MiB of JSON for a piece, in
	// which escaping can make metadata six times as long, and a last item can be the largest value.
	PieceItems = 256
	pieceBytes = 32 << 10
	// piecesWithoutView is how many pieces a step reads from the state itself. Taking a view costs about as much.
	piecesWithoutView = 4
	// maxChanged is how many changed items a Mirror remembers. If there are more, it sends the whole prefix again.
	maxChanged = 16_384
	// maxChangedBytes is the most that the names of those items can have.
	maxChangedBytes = 8 << 20
)

// ErrTooSlow means that the prefix changes faster than the client reads, while other slow clients have all views. The
// step would never end, and the client would take its last copy for current.
var ErrTooSlow = errors.New("the prefix changes faster than the client reads")

// Options say what to mirror.
type Options struct {
	Prefix       string
	Keys, Leases bool
	Limit        fsm.Size // the most that the prefix may have
}

// Selection returns the events that a mirror's watcher must select.
func (o Options) Selection() feed.Selection {
	s := feed.Selection{Prefix: o.Prefix}
	if o.Keys {
		s.Kinds |= feed.Values
	}
	if o.Leases {
		s.Kinds |= feed.Holders
	}
	return s
}

// TooLargeError means that a prefix has more items or bytes than a mirror may have.
type TooLargeError struct{ Size, Limit fsm.Size }

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("has %d keys and holders with %d bytes, and a mirror can have %d with %d bytes",
		e.Size.Items, e.Size.Bytes, e.Limit.Items, e.Limit.Bytes)
}

// A Piece is a part of a step. The caller must not change its records.
type Piece struct {
	Index uint64 // of the state from which the piece was read
	Reset bool   // the copy starts empty with this piece
	Last  bool   // the step ends with this piece, and the copy then is that state's

	Keys    []*fsm.Key    // new or changed
	Holders []*fsm.Holder // new
	// These are gone. Some may have come and gone between two steps, and so be missing from the copy.
	Deleted []string // keys
	Ended   []Item   // holders

	size fsm.Size
}

// Empty reports whether the piece changes nothing in the copy.
func (p *Piece) Empty() bool { return !p.Reset && p.size.Items == 0 }

func (m *Mirror) isFull(p *Piece) bool {
	return p.size.Items >= m.source.pieceItems || p.size.Bytes >= pieceBytes
}

// A phase says what a Mirror does with its next piece.
type phase int

const (
	measuring phase = iota // it scans the prefix for its size, and sends nothing
	copying                // it scans the prefix, and sends all items
	following              // it sends the changed items
)

// A Mirror is the node's side of one client's copy. It is not safe for concurrent use.
type Mirror struct {
	source  *Source
	watcher *feed.Watcher
	options Options
	hidden  func(key string) bool

	phase   phase
	scanned Item              // the last item that the scan has passed; the zero Item if there is none
	size    fsm.Size          // of the prefix; while measuring, only up to scanned
	changed map[Item]struct{} // the items that the client may have in another version than the state
	pieces  int               // how many pieces the current step has had
	sent    fsm.Size          // by those of them that had no view
	view    *view             // on which the current step continues; nil if it reads the state itself
}

// Open returns a mirror that learns of changes from watcher, which must have the selection of o. The caller must Close
// the mirror, which closes the watcher.
func (s *Source) Open(watcher *feed.Watcher, o Options) *Mirror {
	return &Mirror{source: s, watcher: watcher, options: o, hidden: func(string) bool { return false }, changed: map[Item]struct{}{}}
}

// Close releases the mirror's watcher and its view.
func (m *Mirror) Close() {
	m.endStep()
	m.watcher.Close()
}

// Hide leaves out the keys for which hidden returns true. The whole prefix is then sent again.
func (m *Mirror) Hide(hidden func(key string) bool) {
	m.hidden = hidden
	m.startOver()
}

// Wait waits for a change, for at most timeout. Call it between two steps. The error is the cause of ctx.
func (m *Mirror) Wait(ctx context.Context, timeout time.Duration) error {
	return m.watcher.Sleep(ctx, timeout)
}

// Next returns the next piece, without waiting. The error is a *TooLargeError, ErrTooSlow, or the one with which the
// node has ended its watches.
func (m *Mirror) Next() (piece Piece, err error) {
	if m.view == nil && m.pieces >= piecesWithoutView {
		m.view = m.source.acquireView(m.watcher.Reached())
	}
	if m.view != nil {
		return m.read(m.view.contents)
	}
	// Read most of the events now, so that few are left while the state is locked.
	if err := m.noteChanges(math.MaxUint64); err != nil {
		return piece, err
	}
	if m.chasesChanges() {
		return piece, ErrTooSlow
	}
	m.source.state.View(func(s *fsm.State) { piece, err = m.read(s) })
	if !piece.Last {
		m.sent = m.sent.Plus(piece.size)
	}
	return piece, err
}

// chasesChanges reports whether the current step has sent much more than any step on a view could: twice the prefix,
// beside the names of the items that are gone.
func (m *Mirror) chasesChanges() bool {
	gone := fsm.Size{Items: maxChanged, Bytes: maxChangedBytes}
	return m.phase != measuring && m.sent.Exceeds(m.size.Plus(m.size).Plus(gone))
}

// read returns the next piece from contents, which must be at least as new as all events that were read.
func (m *Mirror) read(contents fsm.Contents) (Piece, error) {
	piece := Piece{Index: contents.Index()}
	if err := m.noteChanges(piece.Index); err != nil {
		return piece, err
	}
	m.pieces++
	if m.phase == measuring && !m.measure(contents) {
		return piece, nil
	}
	if m.size.Exceeds(m.options.Limit) {
		return piece, &TooLargeError{m.size, m.options.Limit}
	}
	if m.phase == measuring {
		m.phase, m.scanned = copying, Item{}
		piece.Reset = true
	}
	if m.phase == copying && m.copy(contents, &piece) {
		m.phase = following
	}
	for item := range m.changed {
		if m.isFull(&piece) {
			break
		}
		piece.add(item, item.find(contents))
		delete(m.changed, item)
	}
	piece.Last = m.phase == following && len(m.changed) == 0
	if piece.Last {
		m.endStep()
	}
	return piece, nil
}

// measure adds the next items of the prefix to m.size, and reports whether they were the last.
func (m *Mirror) measure(contents fsm.Contents) (done bool) {
	itemsAtOnce := 4 * m.source.pieceItems // this costs less than sending them
	count := 0
	return m.scan(contents, func(_ Item, r record) bool {
		m.size = m.size.Plus(r.size())
		count++
		return count < itemsAtOnce
	})
}

// copy fills piece with the next items of the prefix, and reports whether they were the last.
func (m *Mirror) copy(contents fsm.Contents, piece *Piece) (done bool) {
	return m.scan(contents, func(item Item, r record) bool {
		piece.add(item, r)
		return !m.isFull(piece)
	})
}

// noteChanges reads the events up to the index through.
func (m *Mirror) noteChanges(through uint64) error {
	for {
		entries, err := m.watcher.Read(through)
		if _, missing := errors.AsType[*feed.CompactedError](err); missing {
			m.watcher.SkipThrough(through)
			m.startOver()
			return nil
		}
		if err != nil || len(entries) == 0 {
			return err
		}
		for _, entry := range entries {
			for i := range entry.Events {
				m.noteChange(&entry.Events[i])
			}
		}
	}
}

func (m *Mirror) noteChange(e *fsm.Event) {
	if e.Kind == fsm.EventRestored {
		m.startOver()
		return
	}
	item, changes := itemOf(e)
	if !changes || !m.options.Selection().Selects(e) || item.isKey() && m.hidden(item.Name) {
		return
	}
	// A scan finds the items that it has not passed yet as they are by then.
	passed := m.phase == following || m.scanned.isAtOrAfter(item)
	if passed || m.phase != measuring {
		m.size = m.size.Plus(e.Growth)
	}
	if passed && m.phase != measuring {
		m.changed[item] = struct{}{}
	}
	if len(m.changed) > maxChanged {
		m.startOver()
	}
}

// startOver makes the current step send the whole prefix.
func (m *Mirror) startOver() {
	m.phase, m.scanned, m.size = measuring, Item{}, fsm.Size{}
	m.changed = map[Item]struct{}{}
}

func (m *Mirror) endStep() {
	if m.pieces > 1 {
		m.changed = map[Item]struct{}{} // a map never shrinks
	}
	m.pieces, m.sent = 0, fsm.Size{}
	if m.view != nil {
		m.source.releaseView(m.view)
		m.view = nil
	}
}
