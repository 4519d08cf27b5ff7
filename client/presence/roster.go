package presence

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"fencepost/client"
)

// reconnectTime is how long a list stays current without a watch. It outlasts a failover. And with the 25 seconds
// in which the client notices a silent watch, it stays below the 30 that Watch promises.
const reconnectTime = 4 * time.Second

// A roster is the holders of a group's lease, and whether the cluster confirms them.
// It has only the newest state, so nothing piles up behind a slow reader. It is safe for concurrent use.
type roster struct {
	changed chan struct{} // room for one

	mu           sync.Mutex        // guards what follows
	holders      map[uint64]holder // by token; nil before the first read
	lastToken    uint64            // the read has seen all grants up to this one
	currentUntil time.Time         // zero while a watch confirms the holders
}

type holder struct {
	Member
	id string // of its Join; empty if it has joined in another way
}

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

// replace takes the holders from a read, which also confirms them.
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

// apply takes an event of the lease. It may be older than the read, and then changes nothing.
func (r *roster) apply(e *client.Event) {
	r.update(func() {
		switch {
		case e.Kind == client.EventGranted && e.Token > r.lastToken:
			r.add(e.Token, e.Holder, e.Metadata)
		case e.Kind == client.EventReleased, e.Kind == client.EventExpired:
			delete(r.holders, e.PreviousToken)
		}
	})
}

// add needs the mutex.
func (r *roster) add(token uint64, label string, metadata map[string]string) {
	r.holders[token] = holder{Member{Value: cmp.Or(metadata[valueKey], label), Holder: label, Token: token}, metadata[idKey]}
}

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

// view returns the members, with the leases of each Join merged. ready is false while the first read is not overdue.
// If the view will stop being current by itself, expires says when.
func (r *roster) view() (v View, ready bool, expires <-chan time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := time.Until(r.currentUntil)
	if left > 0 {
		expires = time.After(left)
	}
	v.Current = left > 0 || r.currentUntil.IsZero()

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
	return v, r.holders != nil || !v.Current, expires
}
