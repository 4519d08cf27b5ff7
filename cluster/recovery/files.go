package recovery

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/storage"
)

// A recovery writes everything that the new directory consists of beside the old
// files, into a directory of its own, and renames that: this is the one step that
// decides. What follows only moves files, and is done again by whoever opens the
// directory next, be it the node. So after a crash the directory is the old one or
// the new one. raft.RecoverCluster works in place, and is not crash-safe.
const (
	draftDir   = "recovered.tmp"
	reportFile = "recovery.json"
)

// step is one step; a crash may come behind each.
type step struct {
	what string
	do   func() error
}

func runSteps(steps []step, after func(string) error) error {
	for _, s := range steps {
		if err := s.do(); err != nil {
			return fmt.Errorf("%s: %w", s.what, err)
		}
		if after == nil {
			continue
		}
		if err := after(s.what); err != nil {
			return err
		}
	}
	return nil
}

// Commit makes the directory the new one. After an error it is the old one or the
// new one; a recovery that is opened then goes on from there.
func (r *Recovery) Commit() error {
	draft, done := r.dir.File(draftDir), r.dir.File(datadir.Recovered)
	steps := []step{
		{"clear what an earlier attempt left", func() error { return errors.Join(os.RemoveAll(draft), os.Mkdir(draft, 0o700)) }},
		{"write the new snapshot", func() error { return r.writeSnapshot(draft) }},
		{"check the new snapshot", func() error { return r.checkSnapshot(draft) }},
		{"write the new log", func() error { return storage.CreateLog(filepath.Join(draft, "raft.db"), r.id.ID, r.term) }},
		{"write the report", func() error { return r.writeReport(filepath.Join(draft, reportFile)) }},
		{"write the new identity", func() error { return (&datadir.Dir{Path: draft}).Save(r.id) }}, // and syncs the directory
		{"give it to the directory's owner", func() error { return keepAccess(r.dir.Path, draft) }},
		{"decide", func() error { return errors.Join(os.Rename(draft, done), datadir.SyncPath(r.dir.Path)) }},
	}
	if err := runSteps(steps, r.after); err != nil {
		return err
	}
	return finish(r.dir.Path, r.after)
}

// writeSnapshot writes the state as a snapshot whose only member is the new node.
func (r *Recovery) writeSnapshot(draft string) error {
	snaps, err := raft.NewFileSnapshotStoreWithLogger(draft, 1, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	addr := raft.ServerAddress(cmp.Or(r.addr, "unknown.invalid:1")) // if it never was recorded, the node corrects it when it starts
	_, transport := raft.NewInmemTransport(addr)                    // which only spells the address
	defer transport.Close()
	members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(r.id.ID), Address: addr}}}
	sink, err := snaps.Create(raft.SnapshotVersionMax, r.log.Index, r.log.Term, members, r.log.Index, transport)
	if err != nil {
		return err
	}
	if _, err := r.log.State.Snapshot().WriteTo(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// checkSnapshot reads the snapshot from the disk as a start would.
func (r *Recovery) checkSnapshot(draft string) error {
	stored, err := storage.NewestSnapshot(draft, r.id.ClusterID)
	if err != nil {
		return err
	}
	s, err := stored.Read()
	if err != nil {
		return err
	}
	want := r.log.State
	if stored.Index != r.log.Index || stored.Term != r.log.Term || s.Base() != want.Base() || s.Floor() != r.report.Floor ||
		s.ClusterID() != r.id.ClusterID || s.Digest() != want.Digest() {
		return fmt.Errorf("it is at entry %d of term %d with base %d and floor %d, and not at entry %d of term %d with base %d and floor %d",
			stored.Index, stored.Term, s.Base(), s.Floor(), r.log.Index, r.log.Term, want.Base(), r.report.Floor)
	}
	return nil
}

// writeReport writes the file from which the node learns, at each start, whom it has replaced (cluster/replaced.go).
func (r *Recovery) writeReport(path string) error {
	stored := struct {
		Report
		Removed bool `json:"removed,omitempty"`
	}{r.report, r.removed}
	b, err := json.MarshalIndent(stored, "", "  ")
	if err != nil {
		return err
	}
	return datadir.WriteSynced(path, append(b, '\n'))
}

func readReport(path string) (report Report, err error) {
	b, err := os.ReadFile(filepath.Join(path, reportFile))
	if err == nil {
		err = json.Unmarshal(b, &report)
	}
	if err != nil {
		return report, fmt.Errorf("read the report of the recovery: %w", err)
	}
	return report, nil
}

// Finish ends a recovery that was interrupted after it was decided: it moves the new files into
// their places. Without one it does nothing.
func Finish(path string) error { return finish(path, nil) }

// finish is Finish, with what tests do behind a step. Each step may have been done already.
// node.json comes last: until then the directory is not that of any node that an older program
// would start.
func finish(path string, after func(string) error) error {
	if pending, err := datadir.RecoveryPending(path); err != nil || !pending {
		return err
	}
	from, to := filepath.Join(path, datadir.Recovered), path
	move := func(name string) func() error {
		return func() error {
			return ignoreMissing(os.Rename(filepath.Join(from, name), filepath.Join(to, name))) // it may have been moved before
		}
	}
	steps := []step{
		{"replace the log", move("raft.db")},
		{"remove the journal", func() error { return storage.RemoveJournal(to) }}, // the new log has none yet
		{"remove the older snapshots", func() error {
			if _, err := os.Stat(filepath.Join(from, "snapshots")); err != nil { // it was moved before
				return ignoreMissing(err)
			}
			return os.RemoveAll(filepath.Join(to, "snapshots"))
		}},
		{"place the new snapshot", move("snapshots")},
		{"place the report", move(reportFile)},
		{"replace the identity", move("node.json")},
		{"flush", func() error { return errors.Join(datadir.SyncPath(from), datadir.SyncPath(to)) }},
		{"end", func() error { return errors.Join(os.Remove(from), datadir.SyncPath(to)) }},
	}
	if err := runSteps(steps, after); err != nil {
		return fmt.Errorf("finish the recovery of %s: %w", path, err)
	}
	return nil
}

// checkReplaceable refuses a data directory whose snapshots are on a file system of their
// own: a mounted directory can be neither removed nor replaced by another one.
func checkReplaceable(path string) error {
	snapshots := filepath.Join(path, "snapshots")
	info, err := os.Lstat(snapshots)
	if err != nil {
		return ignoreMissing(err)
	}
	parent, err := os.Stat(path)
	if err != nil {
		return err
	}
	if datadir.StatOf(info).Device != datadir.StatOf(parent).Device {
		return fmt.Errorf("a recovery cannot replace %s, which is a file system of its own: unmount it, copy what is in it to the directory below, and run the recovery again", snapshots)
	}
	return nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
