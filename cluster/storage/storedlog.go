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

// An Entry is one entry of a stopped node's log.
type Entry struct {
	Index uint64 // the public one
	Term  uint64
	Type  string // "command", or Raft's own: "noop", "configuration", "barrier"
	// Command is nil for Raft's own entries, and if Err says that it cannot be
	// decoded.
	Command *fsmpb.Command
	Servers []Server // of a configuration
	Data    []byte   // as it is in the log
	Err     error
}

// A Server is a member as Raft's configuration has it.
type Server struct {
	ID    string `json:"id"`
	Addr  string `json:"raft_addr"`
	Voter bool   `json:"voter"`
}

// A Position is the place of an entry; Index 0: there is none.
type Position struct {
	Index uint64 `json:"index"` // the public one
	Term  uint64 `json:"term"`
}

// Info describes the log of a stopped node. All indexes are public.
type Info struct {
	Node, ID, ClusterID string

	First, Last uint64 // entries, both included; 0: there are none
	// Abandoned entries are on the disk and not in the log: a snapshot of the
	// leader's took their place.
	Abandoned int
	// Tail says in a sentence what became of an unreadable record at the end of the log; "": there is none.
	Tail string `json:",omitempty"`

	Snapshot    Position // the newest
	CurrentTerm uint64
	VotedFor    string // Raft address; "": for nobody yet
	VotedInTerm uint64

	// Committed is the last index that this directory alone proves to be committed: that of the
	// newest snapshot, or of the newest state that a leader's Tick in the log names as applied. Raft
	// does not write down how far it has committed. So most logs have entries behind it that may have
	// been committed or not.
	Committed uint64
}

// StoredLog is the log of a stopped node, open for reading; the node cannot start
// meanwhile. It is for one goroutine.
type StoredLog struct {
	files *storedFiles
	jumps jumps  // from Raft's index to the public one
	first uint64 // Raft's index of Info.First
	last  uint64 // and of Info.Last
	info  Info

	snapshot StoredSnapshot // the newest
}

// OpenLog opens the log in a data directory, and changes nothing on the disk. It refuses what a
// node would refuse to start with, and a directory that a process uses. Since this may be the only
// survivor, there are two exceptions: a damaged last record, which Info.Tail reports, and damage
// to the pages of raft.db that hides no setting. For one damaged meta page, it takes the other.
func OpenLog(dir string) (*StoredLog, error) {
	f, err := openStoredFiles(dir)
	if err != nil {
		return nil, err
	}
	return newStoredLog(f)
}

// OpenLogLocked is OpenLog for a caller that has the directory locked for itself.
func OpenLogLocked(dir string) (*StoredLog, error) {
	id, err := datadir.ReadIdentity(dir)
	if err != nil {
		return nil, err
	}
	f := &storedFiles{dir: dir, id: id}
	if err := f.openLog(); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return newStoredLog(f)
}

// newStoredLog reads what the log in these files is; StoredLog.Close closes them.
func newStoredLog(f *storedFiles) (*StoredLog, error) {
	s := &StoredLog{files: f, info: Info{Node: f.id.Name, ID: f.id.ID, ClusterID: f.id.ClusterID}}
	if err := s.read(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Info says what the log is.
func (s *StoredLog) Info() Info { return s.info }

// Replayed is the state that a node comes to if all of its log was committed.
type Replayed struct {
	State       *fsm.State
	Index, Term uint64 // of the last entry; Raft's index
	// Ignored are entries at the end of the log that surely never were committed.
	Ignored int
}

// Replay builds the state from the newest snapshot and the entries behind it.
func (s *StoredLog) Replay() (Replayed, error) {
	state, err := s.snapshot.Read()
	if err != nil {
		return Replayed{}, err
	}
	replica := fsm.NewReplica(state)
	result := Replayed{State: state, Index: s.snapshot.Index, Term: s.snapshot.Term}
	for i := result.Index + 1; s.first != 0 && i <= s.last; i++ { // s.first is 0 if the log is empty
		l, err := s.at(i)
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

// Close lets the node start again.
func (s *StoredLog) Close() error { return s.files.close() }

// Each calls visit, in order, for the entries whose public indexes lie between from and to, inclusive. If to is 0,
// there is no upper limit. Each stops at the first error, and returns it.
func (s *StoredLog) Each(from, to uint64, visit func(Entry) error) error {
	first, last := s.entries(from, to)
	for i := first; i != 0 && i <= last; i++ {
		l, err := s.at(i)
		if err != nil {
			return err
		}
		if err := visit(s.entry(l)); err != nil {
			return err
		}
	}
	return nil
}

// Count is how many entries there are between two indexes. It can be fewer than there are indexes,
// since a restore of a backup jumps over some.
func (s *StoredLog) Count(from, to uint64) uint64 {
	first, last := s.entries(from, to)
	if first == 0 {
		return 0
	}
	return last - first + 1
}

// entries is Range with Raft's indexes.
func (s *StoredLog) entries(from, to uint64) (first, last uint64) {
	if s.first == 0 {
		return 0, 0
	}
	n := int(s.last - s.first + 1)
	before := sort.Search(n, func(i int) bool { return s.jumps.public(s.first+uint64(i)) >= from })
	through := n
	if to != 0 {
		through = sort.Search(n, func(i int) bool { return s.jumps.public(s.first+uint64(i)) > to })
	}
	if before >= through {
		return 0, 0
	}
	return s.first + uint64(before), s.first + uint64(through) - 1
}

// read goes through the whole log and fills in the fields.
func (s *StoredLog) read() (err error) {
	f := s.files
	snapshot, err := NewestSnapshot(f.dir, f.id.ClusterID)
	if err != nil {
		return err
	}
	s.jumps = jumps{{0, snapshot.base}}
	s.snapshot = snapshot
	if snapshot.Index > 0 {
		s.info.Snapshot = Position{s.jumps.public(snapshot.Index), snapshot.Term}
		s.info.Committed = s.info.Snapshot.Index
	}
	if s.info.CurrentTerm, s.info.VotedInTerm, s.info.VotedFor, err = f.vote(); err != nil {
		return err
	}
	s.info.Tail = f.journal.describeTails()
	first, last := f.journal.bounds()
	for _, d := range snapshot.damaged {
		if !s.covers(d, first, last) {
			return d.damage
		}
	}
	if err := logcheck.NoGap(snapshot.Index, first); err != nil {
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
		s.info.First, s.info.Last = s.jumps.public(first), s.jumps.public(last)
	}
	return nil
}

// covers says that nothing is lost with a damaged snapshot: there is a whole one that is as new, or
// the log continues from an older one to the same entry.
func (s *StoredLog) covers(d snapshotDir, first, last uint64) bool {
	if d.index <= s.snapshot.Index {
		return true
	}
	if first == 0 || first > s.snapshot.Index+1 || last < d.index {
		return false
	}
	l, err := s.at(d.index)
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
		l, err := s.at(i)
		if err != nil {
			return 0, nil, err
		}
		scanned++
		if i == snapshot.Index && l.Term != snapshot.Term {
			abandon(i)
			continue
		}
		if e := s.entry(l); e.Command != nil {
			s.info.Committed = max(s.info.Committed, e.Command.GetTick().GetDigestIndex())
			if c := e.Command.GetRestoreCommit(); c != nil {
				restores = append(restores, restoreEntry{i, c})
			}
		}
	}
	if last < snapshot.Index {
		abandon(last)
	}
	return begin, restores, nil
}

// at finds an entry by Raft's index.
func (s *StoredLog) at(index uint64) (*raft.Log, error) {
	l, err := s.files.journal.get(index)
	if err != nil {
		return nil, fmt.Errorf("read entry %d of the log in %s: %w", index, s.files.dir, err)
	}
	return l, nil
}

func (s *StoredLog) entry(l *raft.Log) Entry {
	e := Entry{Index: s.jumps.public(l.Index), Term: l.Term, Data: l.Data}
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

// logServers reads a configuration; Raft's own reader panics at one that is damaged.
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
