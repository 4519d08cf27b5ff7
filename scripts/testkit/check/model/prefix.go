package model

import (
	"maps"
	"slices"
	"strings"

	"fencepost/fsm/fsmpb"
)

// deletePrefix stops at its limit, or once it has deleted 8 MiB.
func (m *Machine) deletePrefix(c *fsmpb.DeletePrefix) *fsmpb.Outcome {
	id, seen, refused := m.seen(c.Principal, c.Request)
	d := &fsmpb.Deletion{AsOf: c.AsOf}
	if d.AsOf == 0 {
		d.AsOf = m.Index
	}
	switch {
	case refused != nil:
		return refused
	case seen != nil:
		return seen.Outcome
	case c.Prefix == "":
		return invalid("prefix")
	case c.Limit < 1 || c.Limit > 1000:
		return invalid("limit")
	case d.AsOf > m.Index || d.AsOf < m.RestoreFloor:
		return invalid("as_of")
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Keys)), func(name string) bool {
		return !strings.HasPrefix(name, c.Prefix) || name <= c.After
	})
	for i, name := range names {
		if i == int(c.Limit) || d.Bytes >= 8<<20 {
			d.Next = names[i-1]
			break
		}
		if k := m.Keys[name]; k.Present && k.Version > d.AsOf {
			d.Kept++
		} else if k.Present {
			d.Keys, d.Bytes = d.Keys+1, d.Bytes+uint64(len(k.Value))
			m.Keys[name], m.firstBare = &Key{Watermark: k.Watermark, Lease: k.Lease}, min(m.firstBare, k.Watermark)
			m.Keys[name].OwnerToken = m.ownerToken(m.Keys[name])
			m.events = append(m.events, Event{
				Kind: Deleted, Index: m.Index, Name: name, Principal: c.Principal, PreviousToken: k.Token, Watermark: k.Watermark, Lease: k.Lease,
			})
		}
	}
	o := &fsmpb.Outcome{Deletion: d}
	m.remember(id, c.Request, o, m.Clock+keepRequestMS)
	return o
}
