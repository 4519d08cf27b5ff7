package model

import (
	"slices"

	"fencepost/fsm/fsmpb"
)

// maxFreedNames is how many names the outcome of a request to unblock lists.
const maxFreedNames = 1000

// unblock is an admin's word that those who held the names before the jump have stopped.
func (m *Machine) unblock(c *fsmpb.Unblock) *fsmpb.Outcome {
	id, seen, refused := m.seen(c.Principal, c.Request)
	o := &fsmpb.Outcome{}
	before := &fsmpb.Unblocking{RestoreFloor: c.RestoreFloor}
	switch {
	case refused != nil:
		return refused
	case id == nil:
		for _, freed := range m.free(c.Names, c.RestoreFloor) {
			o.Unblocked = append(o.Unblocked, freed.Name)
		}
		return o
	case seen != nil && !seen.Outcome.Unblocking.GetMore():
		return seen.Outcome
	case seen != nil:
		before = seen.Outcome.Unblocking
	}
	freed := m.free(c.Names, before.RestoreFloor)
	names := slices.Concat(before.Names, freed)
	o.Unblocking = &fsmpb.Unblocking{
		RestoreFloor: before.RestoreFloor, Count: before.Count + uint64(len(freed)), Names: names[:min(len(names), maxFreedNames)], More: c.More,
	}
	if seen == nil {
		m.remember(id, c.Request, o, m.Clock+keepRequestMS)
	} else {
		m.decide(*id, o, m.Clock+keepRequestMS)
	}
	return o
}

func (m *Machine) free(names []string, restoreFloor uint64) (freed []*fsmpb.FreedName) {
	for _, name := range names {
		l := m.Leases[name]
		if restoreFloor != m.RestoreFloor || l == nil || !m.old(l.LastToken) || m.Left(m.GraceUntil(l)) == 0 {
			continue
		}
		blockedMS := m.Left(m.GraceUntil(l))
		for l.Held() {
			m.end(l, l.Holders[0], fsmpb.Reason_REASON_RESTORED, m.Clock)
		}
		l.GraceUntilMS = 0
		freed = append(freed, &fsmpb.FreedName{Name: name, Holder: l.Gone.Holder, BlockedMs: blockedMS})
	}
	return freed
}

func (m *Machine) backupSaved(c *fsmpb.BackupSaved) *fsmpb.Outcome {
	id, seen, refused := m.seen(c.Principal, c.Request)
	switch {
	case refused != nil:
		return refused
	case seen != nil:
		return seen.Outcome
	}
	m.BackupSaved = c.UnixMs
	o := &fsmpb.Outcome{}
	m.remember(id, c.Request, o, m.Clock+keepRequestMS)
	return o
}

func (m *Machine) useFormat(format uint32) *fsmpb.Outcome {
	usable := format >= 4
	for name := range m.Nodes {
		usable = usable && m.understands[name] >= format
	}
	if !usable {
		return invalid("format")
	}
	m.Format = max(m.Format, format)
	return &fsmpb.Outcome{}
}

// ownerToken is the newest token above its watermark that can write a key without a value; 0: there is
// none, or the format is too old to keep it.
func (m *Machine) ownerToken(k *Key) (newest uint64) {
	l := m.Leases[k.Lease]
	if m.Format < 4 || k.Present || l == nil {
		return 0
	}
	tokens := []uint64{l.LastToken}
	for _, h := range l.Holders {
		tokens = append(tokens, h.Token)
	}
	for _, token := range tokens {
		if _, h := m.onRecord(token); h != nil && token > k.Watermark {
			newest = max(newest, token)
		}
	}
	return newest
}
