package presence

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"fencepost/client"
)

// reconnectTime is how long the list of members still counts as current after its watch has disconnected. It is longer
// than a failover. Watch promises to report an outage within 30 seconds, and the client needs 25 to notice a silent
// connection, so reconnectTime must be less than five seconds.
const reconnectTime = 4 * time.Second

// A roster is the local copy of the holders of a group's lease, and knows whether that copy is current. A goroutine
// updates it from reads and events of the lease, and Watch reads views from it. It keeps only the newest state, so
// nothing piles up if the application reads slowly. It is safe for concurrent use.
type roster struct {
	changed chan struct{} // signals an update to the reader; has a buffer of one

	mu           sync.Mutex        // guards the fields below
	holders      map[uint64]holder // by token; nil before the first read
	lastToken    uint64            // the lease's newest token at the last read; that read reflects all grants up to this token
	currentUntil time.Time         // when the copy stops being current; zero while a connected watch keeps it current
}

// A holder is one holder of the group's lease. After a loss, a member acquires a new slot before it releases the
// old one, so it is two holders for a moment.
type holder struct {
	Member
	id string // identifies the call of Join; empty if the member acquired its slot without Join
}

// newRoster returns an empty roster. If the first read takes longer than reconnectTime, it is reported as not current.
func newRoster() *roster {
	return &roster{changed: make(chan struct{}, 1), currentUntil: time.Now().Add(reconnectTime)}
}

// update changes the roster under its mutex, and wakes the reader.
func (r *roster) update(change func()) {
	r.mu.Lock()
	change()
	r.mu.Unlock()
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// replace sets the holders from a read of the lease, and marks the roster as current.
func (r *roster) replace(l *client.LeaseStatus) {
	r.update(func() {
		r.holders = make(map[uint64]holder, len(l.Holders))
		r.lastToken = l.LastToken
		r.currentUntil = time.Time{}
		for _, h := range l.Holders {
			r.add(h.Token, h.Holder, h.Metadata)
		}
	})
}

// apply updates the holders from an event of the lease. An event that is older than the last read changes nothing.
func (r *roster) apply(e *client.Event) {
	r.update(func() {
		switch {
		case e.Kind == client.EventGranted && e.Token > r.lastToken:
			r.add(e.Token, e.Holder, e.Metadata)
		case e.Kind == client.EventReleased, e.Kind == client.EventExpired:
			delete(r.holders, e.PreviousToken) // PreviousToken is the token whose lease has ended
		}
	})
}

// add adds a holder. The caller must hold the mutex.
// Join has put the member's value and its id into the metadata. Without a value, the holder's label is used.
func (r *roster) add(token uint64, label string, metadata map[string]string) {
	r.holders[token] = holder{Member{Value: cmp.Or(metadata[valueKey], label), Holder: label, Token: token}, metadata[idKey]}
}

// confirm marks the roster as current, until the next call of limitCurrent.
func (r *roster) confirm() {
	r.update(func() { r.currentUntil = time.Time{} })
}

// limitCurrent makes the roster stop being current after d at the latest, unless confirm or replace is called first.
func (r *roster) limitCurrent(d time.Duration) {
	r.update(func() {
		until := time.Now().Add(d)
		if r.currentUntil.IsZero() || until.Before(r.currentUntil) {
			r.currentUntil = until
		}
	})
}

// view returns the roster's present content as a View. If one call of Join holds several slots, only its newest is listed.
// ready is false if there is nothing to report yet: the first read has not finished, and is not overdue.
// expires fires when the view stops being current. It is nil if no such time is set.
func (r *roster) view() (v View, ready bool, expires <-chan time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := time.Until(r.currentUntil)
	if left > 0 {
		expires = time.After(left)
	}
	v.Current = left > 0 || r.currentUntil.IsZero()

	// newest has the greatest token for each id.
	newest := make(map[string]uint64, len(r.holders))
	for token, h := range r.holders {
		newest[h.id] = max(newest[h.id], token)
	}
	for token, h := range r.holders {
		if h.id == "" || newest[h.id] == token {
			v.Members = append(v.Members, h.Member)
		}
	}
	slices.SortFunc(v.Members, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.Value, b.Value), cmp.Compare(a.Holder, b.Holder), cmp.Compare(a.Token, b.Token))
	})
	hasRead := r.holders != nil
	return v, hasRead || !v.Current, expires
}
