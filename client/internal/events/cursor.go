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

// ErrStopped is returned by Cursor.Read when Handler.Event has returned false, which means that the application has
// stopped watching.
var ErrStopped = errors.New("the watch was left")

// A CompactedError reports that the node has already discarded the events that the watch needs next. Its field Reached
// is the index up to which the watch has delivered all events, and Oldest the lowest index from which a watch can
// start.
type CompactedError struct{ wire.Compacted }

func (e *CompactedError) Error() string {
	return fmt.Sprintf("the watch was overtaken after index %d; events before index %d are not kept any more", e.Reached, e.Oldest)
}

// An Event is one event of a watch.
type Event struct {
	wire.Event
	Last bool   // it is the last event of its log entry
	Raw  []byte // the event's JSON, as the node sent it
}

// A Handler has the callbacks through which Cursor.Read reports what it receives. All of them must be set.
type Handler struct {
	Line    func()           // called for each line, including heartbeats
	Message func()           // called for each server-sent message, even one that has no event and only reports the position
	Event   func(Event) bool // called for each new event; returning false stops the reading
}

// A Cursor is the position of a watch, which lets the watch continue on a new connection without gaps or duplicates.
//
// One log entry can have several events, but a node can only resume a watch after a whole entry. If the connection
// breaks in the middle of an entry, the next connection repeats that entry's events from the first. So the cursor
// counts the events that it has delivered of the entry, and skips that many.
//
// The zero Cursor starts at the present. A Cursor is not safe for concurrent use.
type Cursor struct {
	known bool   // the position is known; false while done has no value
	done  uint64 // the position: all events up to and including this log index were delivered

	entry     uint64 // the log index of the last event that was delivered
	delivered int    // how many events of that entry were delivered
	skip      int    // how many repeated events of that entry are still to be skipped on this connection
}

// After returns a cursor for a watch that begins after the given log index.
func After(index uint64) Cursor { return Cursor{known: true, done: index} }

// Position returns the log index after which to resume. For a zero Cursor, known is false until a node has sent a
// position.
func (c *Cursor) Position() (index uint64, known bool) { return c.done, c.known }

// Read reads the body of one watch response, which must begin after Position, and passes its new events to h. It never
// returns nil: the error is io.EOF, ErrStopped, a *CompactedError, or the reason why reading failed.
func (c *Cursor) Read(r io.Reader, h Handler) error {
	c.skip = 0
	if c.entry > c.done { // the previous connection broke in the middle of an entry
		c.skip = c.delivered
	}
	return readMessages(r, h.Line, func(m message) error {
		h.Message()
		return c.handleMessage(m, h.Event)
	})
}

// handleMessage delivers the event in m, if it has one that is new, and advances the position.
func (c *Cursor) handleMessage(m message, deliver func(Event) bool) error {
	if m.event == wire.EventCompacted { // the node ends the watch, since it has discarded the next events
		compacted := new(CompactedError)
		if err := json.Unmarshal(m.data, &compacted.Compacted); err != nil {
			return fmt.Errorf("read the end of a watch: %w", err)
		}
		return compacted
	}
	// Only a message that completes an entry has an id, which is the log index to resume after. Such a message may have
	// no event, and only report the position.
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

// advance counts a received event of the log entry at index. It returns false if the event was delivered before.
func (c *Cursor) advance(index uint64) bool {
	switch {
	case c.known && index <= c.done: // the whole entry was delivered before
		return false
	case index != c.entry: // the first event of a new entry
		c.entry = index
		c.delivered = 0
		c.skip = 0
	case c.skip > 0: // a repeated event of the entry that was interrupted
		c.skip--
		return false
	}
	c.delivered++
	return true
}
