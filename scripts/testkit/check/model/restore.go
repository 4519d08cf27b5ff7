package model

import "fencepost/fsm/fsmpb"

// Staging is a backup that is being restored.
type Staging struct {
	ID                 string
	BackupIndex, TTLMS uint64
	DeadlineMS         uint64
	Keys               map[string]*Key
	Last               string // greatest of them
}

func (m *Machine) restoreBegin(c *fsmpb.RestoreBegin) *fsmpb.Outcome {
	if c.Id == "" {
		return invalid("id")
	}
	if c.TtlMs == 0 || c.TtlMs > 1<<40 {
		return invalid("ttl_ms")
	}
	m.Staging = &Staging{ID: c.Id, BackupIndex: c.BackupIndex, TTLMS: c.TtlMs, DeadlineMS: m.Clock + c.TtlMs, Keys: map[string]*Key{}}
	return &fsmpb.Outcome{}
}

func (m *Machine) restoreChunk(c *fsmpb.RestoreChunk) *fsmpb.Outcome {
	g := m.Staging
	if g == nil || g.ID != c.Id || g.DeadlineMS <= m.Clock {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND}
	}
	if int(c.First) != len(g.Keys) {
		return invalid("first")
	}
	last := g.Last
	for _, k := range c.Keys {
		bare := !k.Present && k.Version == 0 && k.Token == 0 && len(k.Value) == 0 && k.ContentType == ""
		whole := k.Present && k.Version > 0 && k.Token > 0
		if !nameOK(k.Key) || k.Key <= last || !bare && !whole || k.Watermark == 0 {
			return invalid("keys")
		}
		if k.Version > g.BackupIndex || k.Token > g.BackupIndex || k.Watermark > g.BackupIndex {
			return invalid("keys")
		}
		last = k.Key
	}
	for _, k := range c.Keys {
		g.Keys[k.Key] = &Key{
			Present: k.Present, Value: string(k.Value), ContentType: k.ContentType, Version: k.Version, Token: k.Token, Watermark: k.Watermark, Lease: k.Lease,
		}
	}
	g.Last, g.DeadlineMS = last, m.Clock+g.TTLMS
	return &fsmpb.Outcome{}
}

// restoreCommit takes the checksum on trust: how keys are summed up is not the
// model's business, and a commit that is refused for that alone must not be given to it.
func (m *Machine) restoreCommit(c *fsmpb.RestoreCommit) *fsmpb.Outcome {
	id, seen, refused := m.find("", c.Request)
	if refused != nil {
		return refused
	}
	if seen != nil {
		return seen.Outcome
	}
	g := m.Staging
	if g == nil || g.ID != c.Id || g.DeadlineMS <= m.Clock {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND}
	}
	if int(c.Keys) != len(g.Keys) {
		return invalid("keys")
	}
	if c.Base != m.Base {
		return invalid("base")
	}
	if c.BackupIndex != g.BackupIndex {
		return invalid("backup_index")
	}
	to, ok := leap(m.Index, c)
	if !ok {
		return invalid("above")
	}
	m.Jump(to)
	m.Keys, m.firstBare = g.Keys, 0
	m.Staging = nil
	m.events = append(m.events, Event{Kind: Restored, Index: to})
	o := &fsmpb.Outcome{}
	m.remember(id, c.Request, o, m.Clock+keepRequestMS)
	return o
}

// leap: to 2^22 for each second, but above the index, and at least what the operator
// says; if the backup is not older than that number, above the backup by 2^32. The last
// 2^48 numbers below 2^53 are out of reach, and the 2^48 before them for the operator.
func leap(index uint64, c *fsmpb.RestoreCommit) (to uint64, ok bool) {
	const limit = 1<<53 - 1 - 1<<48
	seconds, ms := c.SinceMs/1000, c.SinceMs%1000
	if seconds > limit>>22 || seconds == limit>>22 && ms > 0 || c.Above > limit-1<<48 || c.BackupIndex > limit-1<<32 || index >= limit {
		return 0, false
	}
	now := seconds<<22 + ms<<22/1000
	for _, at := range []uint64{index + 1, now, c.Above} {
		to = max(to, at)
	}
	if now <= c.BackupIndex {
		to = max(to, c.BackupIndex+1<<32)
	}
	return to, true
}
