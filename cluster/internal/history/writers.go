package history

import (
	"cmp"
	"strings"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// endedSlots is how many expired tokens are remembered, and as many released ones.
const endedSlots = 1 << 13

// writers remembers whose tokens have ended, because the state forgets that at the next grant. A token replaces the
// one in its slot. Late writers have mostly expired, so releases, which are many, have slots of their own.
type writers struct{ expired, released []ended }

type ended struct {
	token uint64
	names []byte // of the lease, and then the holder
	lease int    // the length of the first
}

func (w *writers) note(e *fsm.Event) {
	slots := &w.released
	if e.Kind == fsm.EventExpired {
		slots = &w.expired
	}
	if *slots == nil {
		*slots = make([]ended, endedSlots)
	}
	slot := &(*slots)[e.PreviousToken%endedSlots]
	*slot = ended{e.PreviousToken, append(append(slot.names[:0], e.Name...), e.PreviousHolder...), len(e.Name)}
}

func (w *writers) find(token uint64) (lease, holder string) {
	for _, slots := range [...][]ended{w.expired, w.released} {
		if slots == nil {
			continue
		}
		if slot := &slots[token%endedSlots]; slot.token == token {
			return string(slot.names[:slot.lease]), string(slot.names[slot.lease:])
		}
	}
	return "", ""
}

// Explain adds to the events of a command what is known of refused writers, and which releases were forced.
func (s *Store) Explain(state *fsm.State, c *fsmpb.Command, events []fsm.Event) {
	markForced(c.GetRelease(), events)
	for _, r := range c.GetReleases().GetReleases() {
		markForced(r, events)
	}
	for i := range events {
		switch e := &events[i]; e.Kind {
		case fsm.EventReleased, fsm.EventExpired:
			s.writers.note(e)
		case fsm.EventRefused:
			e.Writer = &fsm.Writer{Lease: state.LeaseOf(e.Token)}
			if e.Holder == "" { // as after a restore
				e.Holder = state.HolderOf(e.Token)
			}
			if e.Writer.Lease == "" {
				e.Writer.Lease, e.Holder = s.writers.find(e.Token)
			}
			if e.Writer.Lease == "" {
				e.Writer.Lease = namedLease(c, e.Token)
			}
			e.Writer.Lease = strings.Clone(e.Writer.Lease) // or the event would keep the record that it is a part of
			// Add who holds the writer's lease now or, if that lease is unknown, the lease that owns the key (e.Lease).
			// Of several holders of a shared lease, the one that expires first is named.
			if l, ok := state.Lease(cmp.Or(e.Writer.Lease, e.Lease)); ok && l.HasHolders() {
				e.Writer.CurrentHolder, e.Writer.CurrentToken = strings.Clone(l.FirstToExpire().Holder), l.FirstToExpire().Token
			}
		}
	}
}

func markForced(r *fsmpb.Release, events []fsm.Event) {
	if !r.GetForced() {
		return
	}
	for i := range events {
		if e := &events[i]; e.Kind == fsm.EventReleased && e.PreviousToken == r.Token {
			e.Forced = true
		}
	}
}

// namedLease is the lease that a write says the token is of; "": none does.
func namedLease(c *fsmpb.Command, token uint64) string {
	writes := c.GetWrites().GetWrites()
	if w := c.GetWrite(); w != nil {
		writes = []*fsmpb.Write{w}
	}
	for _, w := range writes {
		for _, t := range w.Tokens {
			if t.Token == token && t.Lease != "" {
				return t.Lease
			}
		}
	}
	return ""
}
