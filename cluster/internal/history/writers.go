package history

import (
	"cmp"
	"strings"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file finds out whose token a refused write carried, so that the history and watchers can name the writer.

// endedSlots is the size of each of the two tables in writers.
const endedSlots = 1 << 13

// writers remembers the lease and holder of tokens whose tenure has ended, because the state forgets them at the next
// grant. Each table is indexed by the token modulo endedSlots, and a new token overwrites the one in its slot.
//
// Most refused writes carry a token that expired, but releases are far more frequent than expiries. So released tokens
// have a separate table, where they can't overwrite the expired ones.
type writers struct{ expired, released []ended }

// ended is one slot of such a table.
type ended struct {
	token uint64
	names []byte // the lease's name, followed by the holder's
	lease int    // the length of the lease's name
}

// note remembers the token that a release or an expiry has ended. In such an event, Name is the lease, and
// PreviousToken and PreviousHolder describe the tenure that has ended.
func (w *writers) note(e *fsm.Event) {
	slots := &w.released
	if e.Kind == fsm.EventExpired {
		slots = &w.expired
	}
	if *slots == nil {
		*slots = make([]ended, endedSlots)
	}
	slot := &(*slots)[e.PreviousToken%endedSlots]
	// The new names reuse the memory of the slot's old ones.
	*slot = ended{e.PreviousToken, append(append(slot.names[:0], e.Name...), e.PreviousHolder...), len(e.Name)}
}

// find returns the lease and holder of an ended token, or empty strings if the token is not remembered.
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

// Explain completes the events of an applied command. It marks forced releases. To each refusal, it adds the writer's
// lease and holder, as far as they are known, and the lease's current holder.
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
			// Look for the writer's lease in three places: the state, the remembered tokens, and the command itself.
			e.Writer = &fsm.Writer{Lease: state.LeaseOf(e.Token)}
			if e.Holder == "" { // the event may lack the holder, for example after a restore
				e.Holder = state.HolderOf(e.Token)
			}
			if e.Writer.Lease == "" {
				e.Writer.Lease, e.Holder = s.writers.find(e.Token)
			}
			if e.Writer.Lease == "" {
				e.Writer.Lease = namedLease(c, e.Token)
			}
			e.Writer.Lease = strings.Clone(e.Writer.Lease) // or the event would keep the whole lease record in memory
			// Add who holds the writer's lease now or, if that lease is unknown, the lease that owns the key (e.Lease).
			// Of several holders of a shared lease, the one that expires first is named.
			if l, ok := state.Lease(cmp.Or(e.Writer.Lease, e.Lease)); ok && l.HasHolders() {
				e.Writer.CurrentHolder, e.Writer.CurrentToken = strings.Clone(l.FirstToExpire().Holder), l.FirstToExpire().Token
			}
		}
	}
}

// markForced marks the event of a release as forced, if the release r was forced. r may be nil.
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

// namedLease returns the lease that a write in the command names for the token, or "" if none does.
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
