package fsm

import (
	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// This file applies the three commands that restore a backup, which may be too large for one entry. RestoreBegin opens
// a staging, each RestoreChunk adds some of the backup's keys to it, and RestoreCommit replaces the current keys with
// the staged ones. Until that commit, clients see no change.

// maxStagingTTLMS, about 35 years, limits how long a staging may wait for its next chunk.
const maxStagingTTLMS = 1 << 40

// A staging collects the keys of a backup that is being restored. It is part of the state, so Raft snapshots and the
// state digest include it.
type staging struct {
	id          string // identifies one attempt to restore; each of its commands carries it
	backupIndex uint64 // the index at which the backup was taken
	ttlMS       uint64 // how long the staging waits for its next chunk
	deadlineMS  uint64 // the cluster time at which it is dropped, unless a chunk arrives

	// At the commit, these fields replace their counterparts in State.
	keys       *table.Table[Key]
	tombstones table.Tree[due] // the tombstones among the keys, sorted by watermark
	keySum     uint64          // the sum of the keys' hashes (digest), which is the backup's checksum
	dataBytes  uint64          // the size of the keys, as the data quota counts it
	owners     owners          // how many values each lease owns
}

func newStaging(id string, backupIndex, ttlMS, deadlineMS uint64) *staging {
	return &staging{
		id: id, backupIndex: backupIndex, ttlMS: ttlMS, deadlineMS: deadlineMS,
		keys: newKeys(), tombstones: newDueTree(), owners: owners{},
	}
}

// restoreBegin opens a staging, and drops any earlier one.
func (s *State) restoreBegin(c *fsmpb.RestoreBegin) *fsmpb.Outcome {
	switch {
	case c.Id == "":
		return invalid("id")
	case c.TtlMs == 0 || c.TtlMs > maxStagingTTLMS:
		return invalid("ttl_ms")
	}
	s.staging = newStaging(c.Id, c.BackupIndex, c.TtlMs, s.clockMS+c.TtlMs)
	return &fsmpb.Outcome{}
}

// activeStaging returns the staging if it has this id and has not timed out, and nil otherwise.
func (s *State) activeStaging(id string) *staging {
	if g := s.staging; g != nil && g.id == id && g.deadlineMS > s.clockMS {
		return g
	}
	return nil
}

// restoreChunk adds either all keys of a chunk to the staging, or none. c.First must equal the number of keys staged so
// far, so that no chunk is skipped or added twice.
func (s *State) restoreChunk(c *fsmpb.RestoreChunk) *fsmpb.Outcome {
	g := s.activeStaging(c.Id)
	if g == nil {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND}
	}
	if c.First != uint64(g.keys.Len()) {
		return invalid("first")
	}
	if field := g.add(c.Keys); field != "" {
		return invalid(field)
	}
	g.deadlineMS = s.clockMS + g.ttlMS
	return &fsmpb.Outcome{}
}

// add appends keys, which must sort after those already staged. If any key is invalid, it adds none, and returns the
// name of the command's invalid field. Otherwise it returns "".
func (g *staging) add(records []*fsmpb.KeyRecord) (field string) {
	last := g.keys.Last()
	for _, r := range records {
		if backupKeyProblem(r, r.GetKey(), last, g.backupIndex) != "" {
			return "keys"
		}
		last = r.Key
	}
	for _, r := range records {
		g.put(keyFromProto(r))
	}
	return ""
}

// put adds a key that is not staged yet.
func (g *staging) put(k *Key) {
	g.keys.Set(k.Key, k)
	g.owners.replace(nil, k) // nil: k replaces no earlier record
	g.keySum += k.digest()
	g.dataBytes += k.bytes()
	if !k.Present {
		g.tombstones.Set(due{at: k.Watermark, kind: dueTombstone, key: k.Key})
	}
}

// backupKeyProblem describes what is wrong with a key record of a backup, or returns "" if the record is valid. name is
// the name to validate. It is r.Key, except that a key from before 0.1.0 may be about to get a new name. previousKey is
// the key before this one in the backup.
//
// No token, version or watermark may exceed backupIndex. The restore raises the floor above backupIndex, and relies on
// all these numbers being below the new floor (P5).
func backupKeyProblem(r *fsmpb.KeyRecord, name, previousKey string, backupIndex uint64) string {
	switch {
	case !nameOK(name) || r.Lease != "" && !nameOK(r.Lease): // r.Lease is the key's owner, if it has one
		return "a key without a proper name, or of a lease without one"
	case r.Key <= previousKey:
		return "keys that are not in order"
	case max(r.Version, r.Token, r.Watermark) > backupIndex:
		return "a key with a number above its index"
	// Every key has a watermark. A key with a value also has a version and a token, and a tombstone has neither.
	case r.Watermark == 0 || r.Present != (r.Version != 0) || r.Present != (r.Token != 0):
		return "a key with a number missing, or too many"
	case !r.Present && (len(r.Value) > 0 || r.ContentType != ""):
		return "a value that was deleted"
	}
	return ""
}

// restoreCommit completes a restore in one entry, and so at the same index on every node. It makes the index jump,
// which ends all leases and waits, and replaces the current keys with the staged ones.
//
// The command states what it expects: the staging's key count, checksum and backup index, and the state's base, which
// is the sum of all earlier jumps. If any of these differs, nothing changes.
func (s *State) restoreCommit(c *fsmpb.RestoreCommit) *fsmpb.Outcome {
	// A retry gets the remembered outcome. Restores are remembered under the empty principal ("").
	if o := s.Decided("", c.Request); o != nil {
		return o
	}
	g := s.activeStaging(c.Id)
	switch {
	case g == nil:
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND}
	case c.Keys != uint64(g.keys.Len()):
		return invalid("keys")
	case c.Base != s.base:
		return invalid("base")
	case c.BackupIndex != g.backupIndex:
		return invalid("backup_index")
	case c.Checksum != g.keySum:
		return invalid("checksum")
	}
	if err := s.Jump(JumpOf(c)); err != nil {
		return invalid("above") // Above is the operator's lower bound for the new index; any refused jump is blamed on it
	}
	s.keys, s.tombstones, s.keySum, s.dataBytes = g.keys, g.tombstones, g.keySum, g.dataBytes
	s.owners = g.owners
	s.ownerSum = 0 // this part of the state digest covers Key.ownerToken, which backups don't store
	s.staging = nil
	s.emit(Event{Kind: EventRestored})
	o := &fsmpb.Outcome{}
	s.remember("", c.Request, o, keepUsualTime)
	return o
}

// JumpOf returns the jump that a RestoreCommit makes if it succeeds. A very long jump needs the operator's
// confirmation, but the leader checks that before it proposes the restore. So here the jump always counts as confirmed.
func JumpOf(c *fsmpb.RestoreCommit) Jump {
	return Jump{SinceMS: c.SinceMs, BackupIndex: c.BackupIndex, Above: c.Above, Confirmed: true}
}

// Staged returns how many keys are staged, and whether a backup is being restored.
func (s *State) Staged() (keys int, restoring bool) {
	if s.staging == nil {
		return 0, false
	}
	return s.staging.keys.Len(), true
}

// dropExpiredStaging drops the staging if its next chunk or its commit has not arrived in time.
func (s *State) dropExpiredStaging() {
	if g := s.staging; g != nil && g.deadlineMS <= s.clockMS {
		s.staging = nil
	}
}

// copy returns a read-only copy for a Snapshot, or nil if g is nil. It omits the index of tombstones, which a snapshot
// does not write.
func (g *staging) copy() *staging {
	if g == nil {
		return nil
	}
	c := *g
	// The copied table unpacks each of its keys into this one new Key, to save allocations.
	c.keys, c.tombstones = g.keys.Copy(new(Key).read), nil
	return &c
}

// write writes the staging and its keys to a Raft snapshot. It writes nothing if g is nil.
func (g *staging) write(out *frameWriter) {
	if g == nil {
		return
	}
	out.writeRecord(stagingField, &fsmpb.StagingRecord{
		Id: g.id, BackupIndex: g.backupIndex, TtlMs: g.ttlMS, DeadlineMs: g.deadlineMS,
	})
	out.writeKeys(stagedField, g.keys, (*Key).toProto)
}

// stagingFromProto returns the staging that a record of a Raft snapshot describes, still without its keys.
func stagingFromProto(r *fsmpb.StagingRecord) *staging {
	return newStaging(r.Id, r.BackupIndex, r.TtlMs, r.DeadlineMs)
}
