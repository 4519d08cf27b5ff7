package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/recovery"
	"fencepost/cluster/storage"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/poll"
)

// lonelyNode runs a cluster of one on a real disk, that keeps three entries behind
// a snapshot.
func lonelyNode(t *testing.T) *Node {
	t.Helper()
	cfg := DefaultConfig()
	cfg.Name, cfg.DataDir, cfg.HTTPAddr = "n1", filepath.Join(t.TempDir(), "data"), "127.0.0.1:1"
	cfg.RaftAddr, cfg.Peers, cfg.Expect = freeAddrs(t, 1)[0], []string{"http://127.0.0.1:1"}, 1
	cfg.TrailingEntries = 3
	cfg.SmallTokens = true // until a restore, the tests find an entry by its public index
	cfg.Exit = func(why string) { t.Errorf("the node ended itself: %s", why) }
	d, err := datadir.Open(cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	self := []datadir.Server{{ID: "id-n1", Addr: cfg.RaftAddr}}
	id := datadir.Identity{Version: datadir.Version, Name: cfg.Name, ID: self[0].ID, ClusterID: fmt.Sprintf("%032d", 7), Bootstrap: self}
	if err := errors.Join(d.Save(id), d.Close()); err != nil {
		t.Fatal(err)
	}
	return started(t, cfg)
}

// started runs a node of a cluster of one until it leads.
func started(t *testing.T, cfg Config) *Node {
	t.Helper()
	n, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	for deadline := time.Now().Add(20 * time.Second); n.lead.ready.term() == 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("no leader in 20 s")
		}
	}
	return n
}

// killedNode is the disk of a node that was killed after it had acknowledged writes,
// before and after a snapshot, and what it had acknowledged: keys by index.
func killedNode(t *testing.T) (dir string, snapshot uint64, acknowledged map[uint64]string, n *Node) {
	t.Helper()
	n = lonelyNode(t)
	g, err := n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "job", Holder: "h", TtlMs: 60_000}, AcquireOptions{})
	if err != nil {
		t.Fatal(err)
	}
	acknowledged = map[uint64]string{}
	write := func(key string) {
		op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: []byte("of " + key)}
		r, err := n.Write(t.Context(), time.Now(), &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: g.Outcome.Token}}, Ops: []*fsmpb.WriteOp{op}})
		if err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
			t.Fatal(r.Outcome, err)
		}
		acknowledged[r.Outcome.Index] = key
	}
	for i := range 10 {
		write(fmt.Sprintf("before/%d", i))
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = started(t, n.cfg)
	f := n.life.Member().Raft.Snapshot()
	if err := f.Error(); err != nil {
		t.Fatal(err)
	}
	meta, r, err := f.Open()
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	for i := range 10 {
		write(fmt.Sprintf("after/%d", i))
	}
	// A copy is what a kill would leave now.
	return copied(t, n.cfg.DataDir), meta.Index, acknowledged, n
}

func copied(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// readLog reads the log of a stopped node, whose entries all can be decoded.
func readLog(t *testing.T, dir string) (storage.Info, []storage.Entry) {
	t.Helper()
	log, err := storage.OpenLog(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	var entries []storage.Entry
	err = log.Each(0, 0, func(e storage.Entry) error {
		entries = append(entries, e)
		return e.Err
	})
	if err != nil {
		t.Fatal(err)
	}
	return log.Info(), entries
}

// checkStarted compares entries with those that a node has that starts from this disk. It changes
// the directory.
func checkStarted(t *testing.T, entries []storage.Entry, dir string) {
	t.Helper()
	id, err := datadir.ReadIdentity(dir)
	if err != nil {
		t.Fatal(err)
	}
	exit := func(why string) { t.Error(why) }
	s, err := storage.Open(storage.Options{Dir: &datadir.Dir{Path: dir}, Identity: id, Exit: exit, Log: hclog.NewNullLogger(), DiskFull: newMetrics().diskFull})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	if first == 0 || len(entries) != int(last-first+1) {
		t.Fatalf("%d entries, a started node has %d to %d", len(entries), first, last)
	}
	for _, e := range entries {
		var l raft.Log
		if err := s.GetLog(e.Index, &l); err != nil || e.Term != l.Term || !bytes.Equal(e.Data, l.Data) {
			t.Fatalf("got entry %+v, a started node has %+v %v", e, l, err)
		}
	}
}

// P9: what was acknowledged is in the log of a node that was killed, at its index;
// what is read is what a start would find, and nothing on the disk is changed by it.
func TestP9_ReadLogOfAKilledNode(t *testing.T) {
	dir, snapshot, acknowledged, n := killedNode(t)
	info, entries := readLog(t, dir)
	if info.Node != "n1" || info.ID != "id-n1" || info.ClusterID != fmt.Sprintf("%032d", 7) {
		t.Errorf("whose log: %+v", info)
	}
	if info.Snapshot.Index != snapshot || info.Snapshot.Term == 0 || info.First > snapshot-2 {
		t.Errorf("the snapshot is at %d, and at least three entries were to stay: %+v", snapshot, info)
	}
	if info.CurrentTerm != entries[len(entries)-1].Term || info.VotedInTerm != info.CurrentTerm || info.VotedFor != n.cfg.RaftAddr {
		t.Errorf("term and vote: %+v", info)
	}
	if info.Committed < snapshot || info.Committed > info.Last {
		t.Errorf("known to be committed: %+v", info)
	}
	seen := 0
	for index, key := range acknowledged {
		if index < info.First {
			continue
		}
		seen++
		if index > info.Last {
			t.Fatalf("the write at %d was acknowledged, and the log ends at %d", index, info.Last)
		}
		if ops := entries[index-info.First].Command.GetWrites().GetWrites()[0].GetOps(); len(ops) != 1 || ops[0].Key != key || string(ops[0].Value) != "of "+key {
			t.Errorf("at %d: %v, want the write of %s", index, ops, key)
		}
	}
	if seen < 10 {
		t.Errorf("%d acknowledged writes are in the log, want the 10 after the snapshot", seen)
	}
	checkStarted(t, entries, copied(t, dir))

	// After a clean stop the log goes on from the same entries.
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	whole, all := readLog(t, n.cfg.DataDir)
	if len(all) < len(entries) || whole.First != info.First {
		t.Fatalf("after a clean stop: %+v, %d entries; before: %+v", whole, len(all), info)
	}
	checkStarted(t, all, n.cfg.DataDir)
}

// Whoever reads has the directory for reading, beside others who do; a node that
// runs, or starts meanwhile, is not disturbed.
func TestReadLogAndARunningNode(t *testing.T) {
	dir, _, _, n := killedNode(t)
	if _, err := storage.OpenLog(n.cfg.DataDir); err == nil || !strings.Contains(err.Error(), "in use: stop the node first") {
		t.Fatalf("the log of a running node: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	s, err := storage.OpenLog(dir)
	if err != nil {
		t.Fatal(err)
	}
	second, err := storage.OpenLog(dir)
	if err != nil {
		t.Fatalf("a second reader: %v", err)
	}
	if err := second.Close(); err != nil {
		t.Fatal(err)
	}
	cfg := n.cfg
	cfg.DataDir = dir
	if again, err := Open(cfg); err == nil {
		again.Close()
		t.Error("a node started while its log was read")
	}
	last := s.Info().Last
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := Open(cfg)
	if err != nil {
		t.Fatalf("start after reading: %v", err)
	}
	if err := again.Close(); err != nil {
		t.Fatal(err)
	}
	if info, _ := readLog(t, dir); info.Last < last {
		t.Errorf("after another start the log ends at %d, before at %d", info.Last, last)
	}
}

// P1: in the log of a node in which backups were restored each entry has the index
// that it was told by, before and behind each restore; wherever the newest snapshot
// is, and also where a commit restored nothing.
func TestP1_ReadLogOverRestores(t *testing.T) {
	for _, snapshots := range [][]bool{
		{false, false, false}, // the state machine tells
		{false, true, false},  // the last restore is ahead of the snapshot
		{false, false, true},  // all are behind it
		{true, true, true},
	} {
		t.Run(fmt.Sprint(snapshots), func(t *testing.T) {
			n := lonelyNode(t)
			told := map[uint64]string{} // key that the entry with this index put
			step := func(key string) {
				t.Helper()
				a, err := n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "l/" + key, Holder: "h", TtlMs: 100_000}, AcquireOptions{})
				if err != nil {
					t.Fatal(err)
				}
				w, err := n.Write(t.Context(), time.Now(), &fsmpb.Write{
					Tokens: []*fsmpb.LeaseToken{{Token: a.Outcome.Token}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: []byte("v")}},
				})
				if err != nil || w.Outcome.Code != fsmpb.Code_CODE_OK {
					t.Fatal(w, err)
				}
				told[w.Outcome.Version] = key
			}
			var floors []uint64
			for i, snapshot := range snapshots {
				step(fmt.Sprint("before", i))
				floors = append(floors, restoreOwn(t, n))
				// One that must restore nothing, though it looks as if it could.
				if r, err := n.proposer.propose(t.Context(), time.Now(), &fsmpb.Command{Op: &fsmpb.Command_RestoreCommit{RestoreCommit: &fsmpb.RestoreCommit{Id: "x"}}}); err != nil || r.Outcome.Code == fsmpb.Code_CODE_OK {
					t.Fatal(r, err)
				}
				step(fmt.Sprint("after", i))
				if snapshot {
					if err := n.life.Member().Raft.Snapshot().Error(); err != nil {
						t.Fatal(err)
					}
				}
			}
			step("last")
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			checkLog(t, n.cfg.DataDir, told, floors)
		})
	}
}

// restoreOwn restores a backup of the node's own contents, and says what the floor is.
func restoreOwn(t *testing.T, n *Node) uint64 {
	t.Helper()
	b, err := n.Backup()
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	var out bytes.Buffer
	if _, err := b.WriteTo(&out); err != nil {
		t.Fatal(err)
	}
	s, err := n.Spool(&out, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	done, err := n.Restore(t.Context(), s, RestoreOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return done.Index
}

func checkLog(t *testing.T, dir string, told map[uint64]string, floors []uint64) {
	t.Helper()
	log, err := storage.OpenLog(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	info, found, restores, last, entries := log.Info(), 0, 0, uint64(0), uint64(0)
	if err := log.Each(0, 0, func(e storage.Entry) error {
		if e.Index <= last {
			t.Errorf("entry %d follows entry %d", e.Index, last)
		}
		last, entries = e.Index, entries+1
		for _, w := range e.Command.GetWrites().GetWrites() {
			if found++; told[e.Index] != w.Ops[0].Key {
				t.Errorf("entry %d puts %s, and was told to put %q", e.Index, w.Ops[0].Key, told[e.Index])
			}
		}
		if c := e.Command.GetRestoreCommit(); c != nil && c.Id != "x" {
			if restores++; !slices.Contains(floors, e.Index) {
				t.Errorf("a restore at %d, want one of %d", e.Index, floors)
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if found == 0 || restores == 0 || last != info.Last || log.Count(0, 0) != entries || entries == 0 {
		t.Errorf("%d writes and %d restores in %d entries to %d; %+v", found, restores, entries, last, info)
	}
	floor := floors[len(floors)-1]
	if n := log.Count(floor, floor); n != 1 {
		t.Errorf("there are %d entries at the floor %d, want 1", n, floor)
	}
	if n := log.Count(floor-1000, floor-1); n != 0 {
		t.Errorf("between the restore and what came before it there are %d entries", n)
	}
}

// A node that is started on a directory whose recovery was cut off is the new one.
func TestP9_StartingEndsARecovery(t *testing.T) {
	dir, _, _, n := killedNode(t)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	recovered := copied(t, dir)
	r, err := recovery.Open(recovered, recovery.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(r.Commit(), r.Close()); err != nil {
		t.Fatal(err)
	}
	// Its files are still where they were when it was decided, beside the old ones.
	pending := filepath.Join(dir, datadir.Recovered)
	if err := os.CopyFS(pending, os.DirFS(recovered)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(filepath.Join(pending, "lock")), os.RemoveAll(filepath.Join(pending, "history"))); err != nil {
		t.Fatal(err)
	}
	n = startAlone(t, dir, "n1")
	report := r.Report()
	if id := n.identity.Get(); id.ID != report.ID || id.ClusterID != report.ClusterID {
		t.Errorf("it started as %+v", id)
	}
	// Recorded under its own address, as the only member.
	poll.Eventually(t, "it has recorded itself", func() bool {
		m := n.machine.Members()
		return len(m) == 1 && m[0].Id == report.ID && m[0].RaftAddr == n.cfg.RaftAddr
	})
	reply, err := n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "new", Holder: "h", TtlMs: 1000}, AcquireOptions{})
	if err != nil || reply.Outcome.Token <= report.Floor {
		t.Errorf("%v, error %v: want a token above %d", reply.Outcome, err, report.Floor)
	}
}
