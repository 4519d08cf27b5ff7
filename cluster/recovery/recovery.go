// Package recovery creates a new one-node cluster from the data directory of one stopped node, the survivor, after
// a majority of the nodes was permanently lost.
//
// The lost nodes may have issued tokens that the survivor never saw. So a recovery makes the public index (the
// index that clients see, and the source of tokens) jump far ahead, normally to a number that is derived from the wall
// clock (see fsm.Jump). The public index is Raft's index plus an offset, the base, which the jump raises.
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

// ErrRemoved means that the directory belongs to a node that had been removed from its cluster. To recover from it
// anyway, set Options.Removed.
var ErrRemoved = errors.New("the node was removed from its cluster, and has nothing of what was acknowledged afterwards")

// A Recovery turns the data directory of one survivor into that of a new cluster. It replays the survivor's log,
// including entries that may never have been committed, and moves the index above every token that was ever issued
// (P1, P5; see fsm.Jump). The directory gets a new cluster id and a new Raft id, so that no former member can
// communicate with the recovered node.
//
// Open prepares the recovery in memory, and Commit writes it to disk. No other process can use the directory until
// Close. A Recovery is not safe for concurrent use.
type Recovery struct {
	dir         *datadir.Dir
	replayed    storage.Replayed // the state built from the survivor's log, and the Raft index and term of its last entry
	report      Report
	newIdentity datadir.Identity
	newTerm     uint64 // the Raft term in which the new node starts
	raftAddr    string // the survivor's Raft address; empty if the state has none

	removed bool // the node knew that its cluster had removed it

	afterStep func(step string) error // called after each step of Commit, so that tests can interrupt it; usually nil
}

// Report says what a recovery did, or is about to do. Indexes are public.
// The new directory keeps it in recovery.json.
type Report struct {
	Node            string `json:"node"` // the node's name, which stays the same
	FormerClusterID string `json:"former_cluster_id"`
	FormerID        string `json:"former_id"` // the node's Raft id before the recovery
	ClusterID       string `json:"cluster_id"`
	ID              string `json:"id"` // its new Raft id
	// RecoveredTo is the index of the survivor's last entry. Later entries that other nodes acknowledged are lost.
	RecoveredTo uint64 `json:"recovered_to"`
	// Committed is the highest index that the directory alone proves to have been committed by Raft. Later entries
	// may or may not have been acknowledged, and the recovery keeps them.
	Committed uint64 `json:"committed"`
	// Ignored counts the entries at the end of the log that were left out because they were definitely never
	// committed.
	Ignored int `json:"ignored,omitempty"`
	// Tail describes the last write to the log if a crash or damage has left it unreadable. Otherwise it is empty.
	Tail string `json:"tail,omitempty"`
	// Copy, if not empty, says why the directory is believed to be a duplicate of the one that the real member used.
	// It may then lack writes that the member acknowledged.
	Copy string `json:"copy,omitempty"`
	// Floor is the index after the jump: tokens up to it are refused on every key.
	Floor uint64 `json:"floor"`
	// LongestTTLMS is the longest TTL among the leases that the survivor knows of. A client may believe for that
	// long that it still holds its lease. LongestGraceMS is the longest grace among them.
	LongestTTLMS   uint64 `json:"longest_ttl_ms"`
	LongestGraceMS uint64 `json:"longest_grace_ms"`
	Held           int    `json:"held"` // how many leases were held
	Keys           int    `json:"keys"` // how many keys the recovered state has
	// Others are the names of the former cluster's other members.
	Others []string `json:"others"`
	// Finished is true if Open only completed an earlier, interrupted recovery. Commit is then not needed.
	Finished bool `json:"-"`
}

// Options say how to recover.
type Options struct {
	Above       uint64 // all new tokens will be greater than this; 0 sets no extra bound
	ConfirmJump bool   // allow a jump that uses up more than half of all tokens
	// Removed allows the directory of a node that was removed from its cluster. Such a node has received no
	// entries since its removal, so its data may be far out of date.
	Removed bool
}

// Open locks and reads a stopped node's directory, and prepares its recovery, which Report then describes. The error
// is ErrRemoved, or one from opening the log (see storage.OpenLog) or from the jump (see fsm.Jump).
//
// Open normally changes nothing on disk but the lock file. The exception is an earlier recovery that was interrupted
// after it was committed, while it moved its new files into place. Open completes that recovery, and then compares its
// floor with o.Above:
//   - If the floor is high enough, Open sets Report.Finished, and there is nothing to commit.
//   - Otherwise, Open prepares another recovery, as usual.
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
	if err := checkSnapshotsNotMounted(path); err != nil {
		return nil, err
	}
	interrupted, err := datadir.RecoveryPending(path)
	if err != nil {
		return nil, err
	}
	dir, err := datadir.Open(path)
	if err != nil {
		return nil, err
	}
	if err := Finish(path); err != nil { // does nothing unless an earlier recovery was interrupted
		return nil, errors.Join(err, dir.Close())
	}
	r := &Recovery{dir: dir}
	// If this process runs as root, it may just have created a lock file that the node could not open. So give that
	// file to the node's user now, since Commit may never be called.
	if err := giveToOwner(path, dir.File("lock")); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if interrupted {
		if r.report, err = readReport(path); err != nil { // the earlier recovery's recovery.json
			return nil, errors.Join(err, dir.Close())
		}
		r.report.Finished = r.report.Floor >= o.Above
		if r.report.Finished {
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

// Report describes what the recovery will do, or has done.
func (r *Recovery) Report() Report { return r.report }

// Close unlocks the directory, so that the node can start.
func (r *Recovery) Close() error { return r.dir.Close() }

// replay builds the survivor's state as if its whole log were committed, and starts the report.
func (r *Recovery) replay() error {
	log, err := storage.OpenLogLocked(r.dir.Path) // Locked: r.dir already holds the directory's lock
	if err != nil {
		return err
	}
	defer log.Close()
	if r.replayed, err = log.Replay(); err != nil {
		return err
	}
	info := log.Info()
	if r.replayed.Index == 0 {
		return fmt.Errorf("node %q has no log and no snapshot: there is nothing to recover from", info.Node)
	}
	r.newTerm = max(info.CurrentTerm, r.replayed.Term)
	r.report = Report{Node: info.Node, FormerClusterID: info.ClusterID, FormerID: info.ID, Committed: info.Committed, Ignored: r.replayed.Ignored, Tail: info.Tail}
	id, err := datadir.ReadIdentity(r.dir.Path)
	r.report.Copy = id.Copy
	r.removed = id.Removed
	return err
}

// refound founds the cluster again: it turns the replayed state into that of a new cluster. It chooses new ids, makes
// the index jump, and removes all members. It also completes the report.
func (r *Recovery) refound(o Options) error {
	state, report := r.replayed.State, &r.report
	report.RecoveredTo = state.PublicIndex(r.replayed.Index)
	report.LongestTTLMS, report.LongestGraceMS = state.LongestTTLAndGraceMS()
	report.Held, report.Keys = state.Counts().Held, state.Counts().Keys
	for _, m := range state.Nodes() {
		if m.Id == report.FormerID {
			r.raftAddr = m.RaftAddr
		} else {
			report.Others = append(report.Others, m.Name)
		}
	}
	report.ClusterID, report.ID = datadir.RandomHex(16), report.Node+"-"+datadir.RandomHex(8)
	r.newIdentity = datadir.Identity{Version: datadir.Version, Name: report.Node, ID: report.ID, ClusterID: report.ClusterID, HasLog: true}
	// The jump's target is computed from the wall clock (SinceMS). It is also above the survivor's last index
	// (BackupIndex), and at least the operator's bound (Above).
	jump := fsm.Jump{
		SinceMS:     fsm.SinceJumpEpochMS(time.Now().UnixMilli()),
		BackupIndex: report.RecoveredTo, // not the state's own index, which doesn't count Raft's internal entries
		Above:       o.Above,
		Confirmed:   o.ConfirmJump,
	}
	if err := jump.Check(state.Index()); err != nil {
		return err
	}
	if err := state.Jump(jump); err != nil {
		return err
	}
	state.Refound(report.ClusterID)
	report.Floor = state.Floor()
	return nil
}
