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

// This file replaces the contents of a data directory with those of the recovered node, in a crash-safe way. We
// don't use raft.RecoverCluster, because it works in place and is not crash-safe. There are three phases:
//
//   - Commit writes all new files into a subdirectory, the draft (draftDir). The old files stay untouched.
//   - Commit renames the draft to "recovered" (datadir.Recovered). This atomic step commits the recovery.
//   - finish moves the new files over the old ones. If it is interrupted, the next recovery or start of the node
//     runs it again.
//
// So after a crash, the directory is in effect either the old one or the new one.
//
// A data directory has node.json (the node's identity), raft.db and the journal files (together the Raft log), and
// the directory snapshots.
const (
	draftDir   = "recovered.tmp"
	reportFile = "recovery.json"
)

// step is one named action on the files. The order of the steps makes a crash after any of them safe.
type step struct {
	what string
	do   func() error
}

// runSteps runs the steps in order, until one fails. If afterStep is not nil, it is called after each step, so that
// tests can simulate a crash there.
func runSteps(steps []step, afterStep func(string) error) error {
	for _, s := range steps {
		if err := s.do(); err != nil {
			return fmt.Errorf("%s: %w", s.what, err)
		}
		if afterStep == nil {
			continue
		}
		if err := afterStep(s.what); err != nil {
			return err
		}
	}
	return nil
}

// Commit replaces the directory's contents with those of the recovered node. After an error, the recovery has
// either not happened, or is committed but unfinished. Open can continue from both states.
func (r *Recovery) Commit() error {
	draft, committed := r.dir.File(draftDir), r.dir.File(datadir.Recovered)
	steps := []step{
		{"clear what an earlier attempt left", func() error { return errors.Join(os.RemoveAll(draft), os.Mkdir(draft, 0o700)) }},
		{"write the new snapshot", func() error { return r.writeSnapshot(draft) }},
		{"check the new snapshot", func() error { return r.checkSnapshot(draft) }},
		{"write the new log", func() error { return storage.CreateLog(filepath.Join(draft, "raft.db"), r.newIdentity.ID, r.newTerm) }},
		{"write the report", func() error { return r.writeReport(filepath.Join(draft, reportFile)) }},
		{"write the new identity", func() error { return (&datadir.Dir{Path: draft}).Save(r.newIdentity) }}, // Save also flushes the draft directory
		// The recovery may run as root, so give the new files the owners and modes of the old ones.
		{"give it to the directory's owner", func() error { return keepAccess(r.dir.Path, draft) }},
		// This rename commits the recovery.
		{"decide", func() error { return errors.Join(os.Rename(draft, committed), datadir.SyncPath(r.dir.Path)) }},
	}
	if err := runSteps(steps, r.afterStep); err != nil {
		return err
	}
	return finish(r.dir.Path, r.afterStep)
}

// writeSnapshot writes the recovered state into the draft, as a Raft snapshot whose only member is the new node.
func (r *Recovery) writeSnapshot(draft string) error {
	const retain = 1
	snaps, err := raft.NewFileSnapshotStoreWithLogger(draft, retain, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	// If the state has no Raft address for the node, use a placeholder, which the node corrects at its start.
	addr := raft.ServerAddress(cmp.Or(r.raftAddr, "unknown.invalid:1"))
	_, transport := raft.NewInmemTransport(addr) // Create needs a transport only to encode the address
	defer transport.Close()
	members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(r.newIdentity.ID), Address: addr}}}
	membersSince := r.replayed.Index
	sink, err := snaps.Create(raft.SnapshotVersionMax, r.replayed.Index, r.replayed.Term, members, membersSince, transport)
	if err != nil {
		return err
	}
	if _, err := r.replayed.State.Snapshot().WriteTo(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// checkSnapshot reads the new snapshot back as a starting node would, and compares it with the recovered state.
func (r *Recovery) checkSnapshot(draft string) error {
	stored, err := storage.NewestSnapshot(draft, r.newIdentity.ClusterID)
	if err != nil {
		return err
	}
	got, err := stored.Read()
	if err != nil {
		return err
	}
	want := r.replayed.State
	// Compare the last entry, the offset of public indexes (Base), the floor, the cluster id, and a hash of the whole
	// state (Digest).
	if stored.Index != r.replayed.Index || stored.Term != r.replayed.Term || got.Base() != want.Base() || got.Floor() != r.report.Floor ||
		got.ClusterID() != r.newIdentity.ClusterID || got.Digest() != want.Digest() {
		return fmt.Errorf("it is at entry %d of term %d with base %d and floor %d, and not at entry %d of term %d with base %d and floor %d",
			stored.Index, stored.Term, got.Base(), got.Floor(), r.replayed.Index, r.replayed.Term, want.Base(), r.report.Floor)
	}
	return nil
}

// writeReport writes recovery.json. At each start, the node reads its former cluster id and member id from that file.
// It announces them, so that surviving nodes of the old cluster stop (see cluster/replaced.go).
func (r *Recovery) writeReport(path string) error {
	stored := struct {
		Report
		// Removed is true if the old cluster had removed this node. The node then announces nothing, because that
		// cluster went on without it.
		Removed bool `json:"removed,omitempty"`
	}{r.report, r.removed}
	b, err := json.MarshalIndent(stored, "", "  ")
	if err != nil {
		return err
	}
	return datadir.WriteSynced(path, append(b, '\n'))
}

// readReport reads recovery.json from the data directory at path.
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

// Finish completes a recovery that was committed and then interrupted, by moving the new files into place. It does
// nothing if the data directory has no such recovery.
func Finish(path string) error { return finish(path, nil) }

// finish implements Finish; afterStep is the test hook of runSteps. Every step is safe to repeat.
//
// node.json is moved last. Until then, the old id in node.json differs from the id in the new raft.db. So even an
// older version of Fencepost refuses to start from the half-finished directory.
func finish(path string, afterStep func(string) error) error {
	if pending, err := datadir.RecoveryPending(path); err != nil || !pending {
		return err
	}
	from, to := filepath.Join(path, datadir.Recovered), path
	move := func(name string) func() error {
		return func() error {
			return ignoreMissing(os.Rename(filepath.Join(from, name), filepath.Join(to, name))) // an earlier attempt may have moved it
		}
	}
	steps := []step{
		{"replace the log", move("raft.db")},
		{"remove the journal", func() error { return storage.RemoveJournal(to) }}, // the new log has no journal files yet
		{"remove the older snapshots", func() error {
			// If an earlier attempt has already moved the new snapshot into place, don't remove it.
			if _, err := os.Stat(filepath.Join(from, "snapshots")); err != nil {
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
	if err := runSteps(steps, afterStep); err != nil {
		return fmt.Errorf("finish the recovery of %s: %w", path, err)
	}
	return nil
}

// checkSnapshotsNotMounted returns an error if the snapshots directory is a separate file system. A recovery has to
// replace that directory, and a mount point can be neither removed nor replaced.
func checkSnapshotsNotMounted(path string) error {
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
