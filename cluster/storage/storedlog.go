package storage

import (
	"errors"
	"fmt"
	"sort"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/logcheck"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file reads the log of a stopped node, for `fencepost debug log`, for a recovery, and for the checks at
// startup. It deals with two kinds of index: Raft's own, and the public index that clients see. Restoring a
// backup makes the public index jump ahead, so the offset between the two can change within one log.

// An Entry is one entry of a stopped node's log.
type Entry struct {
	Index uint64 // the public index
	Term  uint64
	Type  string // "command", or Raft's own: "noop", "configuration", "barrier"
	// Command is nil for Raft's own entries, and if Err is set.
	Command *fsmpb.Command
	Servers []Server // the members, if this is a configuration entry
	Data    []byte   // the raw data, as stored in the log
	Err     error    // why Data could not be decoded, or nil
}

// A Server is a member in a Raft configuration.
type Server struct {
	ID    string `json:"id"`
	Addr  string `json:"raft_addr"`
	Voter bool   `json:"voter"`
}

// A Position identifies an entry. Index 0 means that there is no such entry.
type Position struct {
	Index uint64 `json:"index"` // the public index
	Term  uint64 `json:"term"`
}

// Info describes the log of a stopped node. All indexes are public.
type Info struct {
	Node, ID, ClusterID string // the node's name, its Raft id, and its cluster's id

	First, Last uint64 // the indexes of the first and the last entry; 0 if the log is empty
	// Abandoned counts the entries that are still on disk but no longer part of the log, because a snapshot from
	// the leader replaced them.
	Abandoned int
	// Tail describes an unreadable record at the end of the log, and whether it was corrected or dropped. It is
	// empty if there is none.
	Tail string `json:",omitempty"`

	Snapshot    Position // the last entry that the newest snapshot covers
	CurrentTerm uint64
	VotedFor    string // the candidate's Raft address; empty if the node has never voted
	VotedInTerm uint64

	// Committed is the highest index that this directory alone proves to be committed. Raft does not store its commit
	// index, but there are two proofs: the newest snapshot, and the Tick commands in the log. A leader proposes those
	// regularly, and they normally name an index that the leader had applied. Most logs have entries after Committed,
	// which may or may not have been committed.
	Committed uint64
}

// StoredLog is the log of a stopped node, open for reading. The node can't start until it is closed. It is not
// safe for concurrent use.
type StoredLog struct {
	files *storedFiles // the node's identity, raft.db and journal
	jumps jumps        // converts Raft indexes to public ones
	first uint64       // the Raft index of Info.First
	last  uint64       // the Raft index of Info.Last
	info  Info

	snapshot StoredSnapshot // the newest intact snapshot; its Index, a Raft index, is 0 if there is none
}

// OpenLog opens the log in a data directory, and changes nothing on disk. It fails if a node is using the directory.
//
// It also fails on damage that would keep a node from starting. But the directory may be the only surviving copy, so
// OpenLog tolerates some damage that a node would not:
//   - The last record is damaged. Info.Tail reports that.
//   - raft.db is damaged, but all its settings can still be read.
//   - One of the two meta pages of raft.db, which point to its data, is damaged. The other one is used.
func OpenLog(dir string) (*StoredLog, error) {
	f, err := openStoredFiles(dir)
	if err != nil {
		return nil, err
	}
	return newStoredLog(f)
}

// OpenLogLocked is like OpenLog, for a caller that already holds the directory's exclusive lock.
func OpenLogLocked(dir string) (*StoredLog, error) {
	id, err := datadir.ReadIdentity(dir)
	if err != nil {
		return nil, err
	}
	f := &storedFiles{dir: dir, identity: id}
	if err := f.openLog(); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return newStoredLog(f)
}

// newStoredLog reads the log in f. It takes ownership of f, and closes it on failure.
func newStoredLog(f *storedFiles) (*StoredLog, error) {
	s := &StoredLog{files: f, info: Info{Node: f.identity.Name, ID: f.identity.ID, ClusterID: f.identity.ClusterID}}
	if err := s.load(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Info returns a summary of the log.
func (s *StoredLog) Info() Info { return s.info }

// Replayed is the result of Replay: the state that a node would reach if its whole log were committed.
type Replayed struct {
	State       *fsm.State
	Index, Term uint64 // the Raft index and the term of the last entry that State includes
	// Ignored counts the entries at the end of the log that were left out because they were definitely never
	// committed.
	Ignored int
}

// Replay builds the state from the newest snapshot and the entries after it.
func (s *StoredLog) Replay() (Replayed, error) {
	state, err := s.snapshot.Read()
	if err != nil {
		return Replayed{}, err
	}
	replica := fsm.NewReplica(state) // applies entries to state, and compares it with the leaders' state digests
	result := Replayed{State: state, Index: s.snapshot.Index, Term: s.snapshot.Term}
	for i := result.Index + 1; s.first != 0 && i <= s.last; i++ { // s.first is 0 if the log is empty
		l, err := s.readEntry(i)
		if err != nil {
			return result, err
		}
		// Terms never decrease in a valid log. So this entry and all later ones are left over from before the
		// snapshot, which came from a leader and replaced them.
		if l.Term < result.Term {
			result.Ignored = int(s.last - i + 1)
			break
		}
		if l.Type == raft.LogCommand {
			c, err := fsm.Decode(l.Data)
			if err == nil {
				_, _, err = replica.Apply(i, l.Term, c)
			}
			if err != nil {
				return result, fmt.Errorf("entry %d of the log cannot be applied: %w", state.PublicIndex(i), err)
			}
		}
		result.Index, result.Term = i, l.Term
	}
	return result, nil
}

// Close closes the files. After OpenLog, it also unlocks the directory, so that the node can start again.
func (s *StoredLog) Close() error { return s.files.close() }

// Each calls visit, in order, for the entries whose public indexes lie between from and to, inclusive. If to is 0,
// there is no upper limit. Each stops at the first error, and returns it.
func (s *StoredLog) Each(from, to uint64, visit func(Entry) error) error {
	first, last := s.raftIndexRange(from, to)
	for i := first; i != 0 && i <= last; i++ {
		l, err := s.readEntry(i)
		if err != nil {
			return err
		}
		if err := visit(s.decodeEntry(l)); err != nil {
			return err
		}
	}
	return nil
}

// Count returns how many entries Each would visit. That can be fewer than the range has indexes, because a restore
// of a backup skips public indexes.
func (s *StoredLog) Count(from, to uint64) uint64 {
	first, last := s.raftIndexRange(from, to)
	if first == 0 {
		return 0
	}
	return last - first + 1
}

// raftIndexRange converts a range of public indexes, as for Each, to the Raft indexes of the first and the last entry
// in it. It returns 0, 0 if the range has no entries.
func (s *StoredLog) raftIndexRange(from, to uint64) (first, last uint64) {
	if s.first == 0 {
		return 0, 0
	}
	n := int(s.last - s.first + 1)
	// before counts the entries before the range, and through counts those up to its end.
	before := sort.Search(n, func(i int) bool { return s.jumps.publicIndex(s.first+uint64(i)) >= from })
	through := n
	if to != 0 {
		through = sort.Search(n, func(i int) bool { return s.jumps.publicIndex(s.first+uint64(i)) > to })
	}
	if before >= through {
		return 0, 0
	}
	return s.first + uint64(before), s.first + uint64(through) - 1
}

// load verifies the snapshots, reads the whole log, and fills in the fields of s.
func (s *StoredLog) load() (err error) {
	f := s.files
	snapshot, err := NewestSnapshot(f.dir, f.identity.ClusterID)
	if err != nil {
		return err
	}
	// For now, use the snapshot's offset for all entries from index 0 on. findJumps, below, finds the real offsets.
	s.jumps = jumps{{0, snapshot.base}}
	s.snapshot = snapshot
	if snapshot.Index > 0 {
		s.info.Snapshot = Position{s.jumps.publicIndex(snapshot.Index), snapshot.Term}
		s.info.Committed = s.info.Snapshot.Index
	}
	if s.info.CurrentTerm, s.info.VotedInTerm, s.info.VotedFor, err = f.vote(); err != nil {
		return err
	}
	s.info.Tail = f.journal.describeTails()
	first, last := f.journal.bounds()
	// Fail if one of the damaged snapshots in the directory has data that exists nowhere else.
	for _, d := range snapshot.damaged {
		if !s.canDiscard(d, first, last) {
			return d.damageErr
		}
	}
	if err := logcheck.NoGap(snapshot.Index, first); err != nil { // no entries may be missing between snapshot and log
		return fmt.Errorf("%w: data directory %s is not whole", err, f.dir)
	}
	var restores []restoreEntry // the entries that may have restored a backup
	if first, restores, err = s.scan(first, last, snapshot); err != nil {
		return err
	}
	if err := s.findJumps(restores, last, snapshot); err != nil {
		return err
	}
	if first != 0 && first <= last {
		s.first, s.last = first, last
		s.info.First, s.info.Last = s.jumps.publicIndex(first), s.jumps.publicIndex(last)
	}
	return nil
}

// canDiscard reports whether the damaged snapshot d can be discarded without losing data. first and last are the log's
// bounds. d can be discarded in two cases:
//   - The newest intact snapshot is at least as new as d.
//   - The log has all entries from the newest intact snapshot up to d's index, and there it has d's term.
func (s *StoredLog) canDiscard(d snapshotDir, first, last uint64) bool {
	if d.index <= s.snapshot.Index {
		return true
	}
	if first == 0 || first > s.snapshot.Index+1 || last < d.index {
		return false
	}
	l, err := s.readEntry(d.index)
	return err == nil && l.Term == d.term
}

// scan reads the entries on disk, from first to last. It returns the Raft index at which the valid log begins, and
// the entries that may have restored a backup. It also sets Info.Committed and Info.Abandoned.
//
// The valid log may begin after first. When a follower installs a snapshot from its leader, its old entries stay
// on disk until the next entry arrives. Such abandoned entries either end before the snapshot's index, or have a
// different term at that index. Raft never reads them again, and they may never have been committed.
func (s *StoredLog) scan(first, last uint64, snapshot StoredSnapshot) (begin uint64, restores []restoreEntry, err error) {
	begin = first
	var scanned int // how many entries were read since begin
	// abandon declares the entries up to and including index through as abandoned. It counts them, moves begin past
	// them, and forgets the restores and the committed index that they showed.
	abandon := func(through uint64) {
		begin, scanned, s.info.Abandoned, restores = through+1, 0, s.info.Abandoned+scanned, nil
		s.info.Committed = s.info.Snapshot.Index
	}
	for i := first; i != 0 && i <= last; i++ {
		l, err := s.readEntry(i)
		if err != nil {
			return 0, nil, err
		}
		scanned++
		if i == snapshot.Index && l.Term != snapshot.Term {
			abandon(i)
			continue
		}
		if e := s.decodeEntry(l); e.Command != nil {
			// A Tick's digest index is a public index that the leader had applied, or 0. Other commands give 0.
			s.info.Committed = max(s.info.Committed, e.Command.GetTick().GetDigestIndex())
			if c := e.Command.GetRestoreCommit(); c != nil { // the last step of restoring a backup
				restores = append(restores, restoreEntry{i, c})
			}
		}
	}
	if last < snapshot.Index {
		abandon(last)
	}
	return begin, restores, nil
}

// readEntry reads the entry with the given Raft index.
func (s *StoredLog) readEntry(index uint64) (*raft.Log, error) {
	l, err := s.files.journal.get(index)
	if err != nil {
		return nil, fmt.Errorf("read entry %d of the log in %s: %w", index, s.files.dir, err)
	}
	return l, nil
}

// decodeEntry decodes a Raft log entry.
func (s *StoredLog) decodeEntry(l *raft.Log) Entry {
	e := Entry{Index: s.jumps.publicIndex(l.Index), Term: l.Term, Data: l.Data}
	switch l.Type {
	case raft.LogCommand:
		e.Type = "command"
		e.Command, e.Err = fsm.Decode(l.Data)
	case raft.LogNoop:
		e.Type = "noop"
	case raft.LogBarrier:
		e.Type = "barrier"
	case raft.LogConfiguration:
		e.Type = "configuration"
		e.Servers, e.Err = logServers(l.Data)
	default:
		e.Type = l.Type.String()
	}
	return e
}

// logServers decodes a configuration entry. It returns an error where Raft's decoder panics at damaged data.
func logServers(data []byte) (servers []Server, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	for _, s := range raft.DecodeConfiguration(data).Servers {
		servers = append(servers, Server{string(s.ID), string(s.Address), s.Suffrage == raft.Voter})
	}
	return servers, nil
}
