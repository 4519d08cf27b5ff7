package events

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"fencepost/httpapi/wire"
)

// ErrStopped says that the handler of the events wants no more.
var ErrStopped = errors.New("the watch was left")

// A CompactedError says that the node no longer keeps the events that come next.
type CompactedError struct{ wire.Compacted }

func (e *CompactedError) Error() string {
	return fmt.Sprintf("the watch was overtaken after index %d; events before index %d are not kept any more", e.Reached, e.Oldest)
}

// An Event is one event of a watch.
type Event struct {
	wire.Event
	Last bool   // of its log entry
	Raw  []byte // its JSON
}

// A Handler receives what a connection brings.
type Handler struct {
	Line    func()           // is called for each line, also of a heartbeat
	Message func()           // is called for each whole message, also one that only tells the position
	Event   func(Event) bool // is called for each new event; false stops reading
}

// A Cursor is the position of a watch. One log entry can have several events, and a watch can only be
// resumed after a whole entry. So the cursor counts the events of an unfinished entry, and skips them
// when they come again. The zero Cursor starts at the present. It is not safe for concurrent use.
type Cursor struct {
	known bool   // done is set
	done  uint64 // all events up to this index were delivered

	entry     uint64 // the index of the last event that was delivered
	delivered int    // how many events of that entry were delivered
	skip      int    // how many of those the current connection has yet to repeat
}

// After returns a cursor that has delivered all events up to an index.
func After(index uint64) Cursor { return Cursor{known: true, done: index} }

// Position returns the index after which to resume. It is not known until a node has told it.
func (c *Cursor) Position() (index uint64, known bool) { return c.done, c.known }

// Read delivers the new events of one connection, which must begin after Position.
// It never returns nil: the error is io.EOF, ErrStopped, a *CompactedError, or why reading failed.
func (c *Cursor) Read(r io.Reader, h Handler) error {
	c.skip = 0
	if c.entry > c.done {
		c.skip = c.delivered
	}
	return readMessages(r, h.Line, func(m message) error {
		h.Message()
		return c.handleMessage(m, h.Event)
	})
}

// handleMessage delivers the event in m, if it has one that is new, and advances the position.
func (c *Cursor) handleMessage(m message, deliver func(Event) bool) error {
	if m.event == wire.EventCompacted {
		compacted := new(CompactedError)
		if err := json.Unmarshal(m.data, &compacted.Compacted); err != nil {
			return fmt.Errorf("read the end of a watch: %w", err)
		}
		return compacted
	}
	endsEntry := m.id != ""
	var id uint64
	if endsEntry {
		var err error
		id, err = strconv.ParseUint(m.id, 10, 64)
		if err != nil {
			return fmt.Errorf("id of an event: %w", err)
		}
	}
	if len(m.data) > 0 {
		e := Event{Last: endsEntry, Raw: slices.Clone(m.data)}
		if err := json.Unmarshal(m.data, &e.Event); err != nil {
			return fmt.Errorf("read an event: %w", err)
		}
		isNew := c.advance(e.Index)
		if isNew && !deliver(e) {
			return ErrStopped
		}
	}
	if endsEntry {
		c.known = true
		c.done = max(c.done, id)
	}
	return nil
}

// advance counts an event of the entry at index, and reports whether it is new.
func (c *Cursor) advance(index uint64) bool {
	switch {
	case c.known && index <= c.done:
		return false
	case index != c.entry:
		c.entry = index
		c.delivered = 0
		c.skip = 0
	case c.skip > 0:
		c.skip--
		return false
	}
	c.delivered++
	return true
}
