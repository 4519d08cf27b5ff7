// Package recovery makes a new cluster of one survivor, after a majority of the nodes was lost for
// good. It works on the data directory of a stopped node.
package recovery

import (
	"errors"
	"fmt"
	"os"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cluster/storage"
	"fencepost/fsm"
)

// ErrRemoved: what a recovery would begin from was no member any more.
var ErrRemoved = errors.New("the node was removed from its cluster, and has nothing of what was acknowledged afterwards")

// A Recovery makes a new cluster of the data directory of one survivor. It replays the survivor's
// log, also entries that may never have been committed, and moves the index above every token that
// was ever issued (P1, P5; see fsm.Jump). The directory gets a new cluster id and a new Raft id, so
// that none of the former members can speak to it.
//
// Open changes nothing on the disk but the lock; Commit does. A Recovery is for one goroutine, and
// no process can use the directory until Close.
type Recovery struct {
	dir    *datadir.Dir
	log    storage.Replayed
	report Report
	id     datadir.Identity // the new one
	term   uint64           // Raft's
	addr   string           // for Raft

	removed bool // the node knew that its cluster had removed it

	after func(step string) error // tests: what fails behind a step
}

// Report says what a recovery did, or is about to do. Indexes are public.
// The new directory keeps it in recovery.json.
type Report struct {
	Node            string `json:"node"`
	FormerClusterID string `json:"former_cluster_id"`
	FormerID        string `json:"former_id"`
	ClusterID       string `json:"cluster_id"`
	ID              string `json:"id"`
	// RecoveredTo is the last entry that the survivor has. What was acknowledged
	// after it, on other nodes, is lost.
	RecoveredTo uint64 `json:"recovered_to"`
	// Committed is how far the directory alone proves that entries were committed;
	// those behind may have been acknowledged or not, and count as if they were.
	Committed uint64 `json:"committed"`
	// Ignored are entries at the end of the log that surely never were committed.
	Ignored int `json:"ignored,omitempty"`
	// Tail says what became of an unreadable record at the end of the log.
	Tail string `json:"tail,omitempty"`
	// Copy is the evidence that the directory is a copy of a member's, and so may lack its writes.
	Copy string `json:"copy,omitempty"`
	// Floor is the index after the jump: tokens up to it are refused on every key.
	Floor uint64 `json:"floor"`
	// LongestTTLMS is the longest time for which somebody outside may believe to
	// hold a lease of those that the survivor knows of, and LongestGraceMS the
	// longest grace.
	LongestTTLMS   uint64 `json:"longest_ttl_ms"`
	LongestGraceMS uint64 `json:"longest_grace_ms"`
	Held           int    `json:"held"` // leases that were held
	Keys           int    `json:"keys"`
	// Others are the names of the former members.
	Others []string `json:"others"`
	// Finished says that an earlier recovery, which was interrupted, has been
	// finished, and nothing else was done.
	Finished bool `json:"-"`
}

// Options say how to recover.
type Options struct {
	Above       uint64 // all new tokens exceed it; 0: the operator knows of none
	ConfirmJump bool   // allow a jump that uses up more than half of all tokens
	// Removed takes the directory of a node that was removed. It stopped following its
	// cluster then, which may have gone on for long.
	Removed bool
}

// Open reads a stopped node's directory and finds out what it would become.
// The errors are those of OpenLog and of fsm.Jump, and ErrRemoved.
//
// If an earlier recovery of the directory was interrupted when it could not be taken
// back any more, that is finished first, and Finished says so; there is then nothing
// to commit, unless it went less far than Above.
func Open(path string, o Options) (*Recovery, error) {
	id, err := datadir.ReadIdentity(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, fmt.Errorf("%s is no data directory of a node: it has no node.json", path)
	case err != nil:
		return nil, err
	case id.Removed && !o.Removed:
		return nil, fmt.Errorf("%s: %w", path, ErrRemoved)
	}
	if err := checkReplaceable(path); err != nil {
		return nil, err
	}
	pending, err := datadir.RecoveryPending(path)
	if err != nil {
		return nil, err
	}
	dir, err := datadir.Open(path)
	if err != nil {
		return nil, err
	}
	if err := Finish(path); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	r := &Recovery{dir: dir}
	// Also if nothing else comes of it: the node could not open a lock of root's.
	if err := giveToOwner(path, dir.File("lock")); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if pending {
		if r.report, err = readReport(path); err != nil {
			return nil, errors.Join(err, dir.Close())
		}
		if r.report.Finished = r.report.Floor >= o.Above; r.report.Finished {
			return r, nil
		}
	}
	if err := r.replay(); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if err := r.refound(o); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return r, nil
}

// Report says what the directory becomes, or has become.
func (r *Recovery) Report() Report { return r.report }

// Close lets the node start.
func (r *Recovery) Close() error { return r.dir.Close() }

// replay reads the survivor's state, as if all of its log was committed.
func (r *Recovery) replay() error {
	log, err := storage.OpenLogLocked(r.dir.Path)
	if err != nil {
		return err
	}
	defer log.Close()
	if r.log, err = log.Replay(); err != nil {
		return err
	}
	info := log.Info()
	if r.log.Index == 0 {
		return fmt.Errorf("node %q has no log and no snapshot: there is nothing to recover from", info.Node)
	}
	r.term = max(info.CurrentTerm, r.log.Term)
	r.report = Report{Node: info.Node, FormerClusterID: info.ClusterID, FormerID: info.ID, Committed: info.Committed, Ignored: r.log.Ignored, Tail: info.Tail}
	id, err := datadir.ReadIdentity(r.dir.Path)
	r.report.Copy = id.Copy
	r.removed = id.Removed
	return err
}

// refound moves the index and makes the state another cluster's.
func (r *Recovery) refound(o Options) error {
	state, report := r.log.State, &r.report
	report.RecoveredTo = state.PublicIndex(r.log.Index)
	report.LongestTTLMS, report.LongestGraceMS = state.LongestTTLMS()
	report.Held, report.Keys = state.Counts().Held, state.Counts().Keys
	for _, m := range state.Nodes() {
		if m.Id == report.FormerID {
			r.addr = m.RaftAddr
		} else {
			report.Others = append(report.Others, m.Name)
		}
	}
	report.ClusterID, report.ID = datadir.RandomHex(16), report.Node+"-"+datadir.RandomHex(8)
	r.id = datadir.Identity{Version: datadir.Version, Name: report.Node, ID: report.ID, ClusterID: report.ClusterID, HasLog: true}
	jump := fsm.Jump{
		SinceMS:     fsm.SinceJumpEpochMS(time.Now().UnixMilli()),
		BackupIndex: report.RecoveredTo, // Raft's own entries at the end are not in the state's index
		Above:       o.Above,
		Confirmed:   o.ConfirmJump,
	}
	if err := state.Jump(jump); err != nil {
		return err
	}
	state.Refound(report.ClusterID)
	report.Floor = state.Floor()
	return nil
}
