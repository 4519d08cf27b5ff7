package storage

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"fencepost/cluster/datadir"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/testdir"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that an error contains each of the texts.
func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want an error with %q", err, text)
		}
	}
}

// startError returns why a node does not start in a directory, or nil.
func startError(t *testing.T, dir string) error {
	s, err := openDir(t, dir, "n1")
	if err != nil {
		return err
	}
	return s.Close()
}

func readError(dir string) error {
	_, err := openAndRead(dir, nil)
	return err
}

// ticks returns entries from index 1 on, one for each term.
func ticks(t *testing.T, terms ...uint64) (logs []*raft.Log) {
	for i, term := range terms {
		logs = append(logs, tick(t, uint64(i+1), term, 0))
	}
	return logs
}

func editSettings(t *testing.T, dir string, edit func(raft.StableStore) error) {
	t.Helper()
	bolt, err := openBolt(filepath.Join(dir, "raft.db"))
	must(t, err)
	must(t, errors.Join(edit(bolt), bolt.Close()))
}

func TestP9_ALogThatIsAheadOfItsTermIsRefused(t *testing.T) {
	for what, dir := range map[string]string{
		"entries":    madeLog(t, ticks(t, 2, 3), 0, 0, 0),
		"a snapshot": madeLog(t, ticks(t, 2), 5, 3, 0),
	} {
		for range 2 { // the first start does not raise the term
			wantError(t, startError(t, dir), "is damaged: it is in term 2, but has "+what+" of term 3", "Either its term and vote were lost", "0.5.0 or older", "wipe the data directory")
		}
		must(t, readError(dir)) // it may be the only survivor
	}
}

func TestP9_ImpossibleSettingsAreRefused(t *testing.T) {
	for want, edit := range map[string]func(raft.StableStore) error{
		"is damaged: it is in term 0, but has voted in term 3": func(s raft.StableStore) error {
			return setValue(s, []byte("LastVoteTerm"), binary.BigEndian.AppendUint64(nil, 3))
		},
		"has 9 bytes":    func(s raft.StableStore) error { return setValue(s, []byte(termKey), make([]byte, 9)) },
		"read the list":  func(s raft.StableStore) error { return s.Set(journalListKey, []byte("no checksum")) },
		"read whose log": func(s raft.StableStore) error { return s.Set(logOwnerKey, []byte("no checksum")) },
	} {
		dir := newDir(t, "n1")
		editSettings(t, dir, edit)
		wantError(t, startError(t, dir), want, "wipe the data directory")
	}
}

func TestP9_ANewNodeRefusesAnotherNodesLog(t *testing.T) {
	dir := newDir(t, "n1")
	must(t, CreateLog(filepath.Join(dir, "raft.db"), "id-n2", 7))
	wantError(t, startError(t, dir), "is not the log that node")
	wantError(t, readError(dir), "is not the log that node")
	_, err := OpenLogLocked(dir)
	wantError(t, err, "is not the log that node")
}

// A node has marked its log, and crashed before it noted that in node.json.
func TestP9_AnInterruptedClaimOfTheLogIsCompleted(t *testing.T) {
	dir := newDir(t, "n1")
	db := filepath.Join(dir, "raft.db")
	must(t, CreateLog(db, "id-n1", 7))
	s := mustOpen(t, dir)
	if got := s.storedTerm(); got != 7 {
		t.Errorf("got term %d, want 7", got)
	}
	must(t, s.Close())

	must(t, os.Remove(db))
	wantError(t, startError(t, dir), "is not the log that node")
	wantError(t, readError(dir), "is not the log that node") // the start has left an empty one
}

func TestP9_ALogThatCannotBeMarkedIsNotUsed(t *testing.T) {
	store := unwritable{raft.NewInmemStore()}
	err := claimLog(store, Options{Identity: datadir.Identity{ID: "id"}, SaveIdentity: func(datadir.Identity) error { return nil }})
	wantError(t, err, "mark the log")
}

// unwritable is an empty raft.db that takes no value.
type unwritable struct{ raft.StableStore }

func (unwritable) Get([]byte) ([]byte, error) { return nil, raftboltdb.ErrKeyNotFound }
func (unwritable) Set(_, _ []byte) error      { return errInjected }

func TestAReaderRefusesADirectoryThatIsNotAtRest(t *testing.T) {
	dir := newDir(t, "n1")
	db := filepath.Join(dir, "raft.db")
	must(t, os.WriteFile(db, nil, 0o600))
	wantError(t, readError(dir), "has no log yet")

	must(t, CreateLog(db, "id-n1", 1))
	locked, err := datadir.Open(dir)
	must(t, err)
	wantError(t, readError(dir), "is in use")
	must(t, locked.Close())
	must(t, readError(dir))
	locked, err = datadir.Open(dir) // the reader has let go
	must(t, err)
	must(t, locked.Close())

	must(t, os.Mkdir(filepath.Join(dir, datadir.Recovered), 0o700))
	wantError(t, readError(dir), "was interrupted")
}

func TestP9_ALogOfAnotherTermDoesNotMakeUpForADamagedSnapshot(t *testing.T) {
	dir := madeLog(t, ticks(t, 1, 1, 1), 2, 2, 0)
	must(t, os.Remove(one(t, dir, "snapshots/*/state.bin")))
	wantError(t, startError(t, dir), "state.bin")
}

func TestP9_AnAbandonedEntryProvesNoCommit(t *testing.T) {
	info, err := openAndRead(madeLog(t, []*raft.Log{tick(t, 1, 1, 900)}, 5, 2, 0), nil)
	if err != nil || info.Committed != 5 {
		t.Errorf("got %d, %v, want the snapshot's index, 5", info.Committed, err)
	}
}

func TestP9_ReplayAppliesOnlyWhatANodeWould(t *testing.T) {
	replay := func(dir string) (Replayed, error) {
		log, err := OpenLog(dir)
		must(t, err)
		defer log.Close()
		return log.Replay()
	}
	got, err := replay(madeLog(t, ticks(t, 1, 1, 1, 1), 2, 2, 0))
	if err != nil || got.Index != 2 || got.Ignored != 2 {
		t.Errorf("got %+v, %v, want the two entries behind the snapshot ignored", got, err)
	}
	_, err = replay(madeLog(t, []*raft.Log{{Index: 1, Term: 2, Data: []byte{0xff}}}, 0, 0, 0))
	wantError(t, err, "cannot be applied")
	_, err = replay(madeLog(t, nil, 2, 2, 100)) // this snapshot ends behind its header
	wantError(t, err, "newest snapshot")
}

func TestP9_ReplayAppliesTheLogAndSkipsNoUnreadableEntry(t *testing.T) {
	log, err := OpenLog(madeLog(t, ticks(t, 2, 2), 0, 0, 0))
	must(t, err)
	defer log.Close()
	got, err := log.Replay()
	must(t, err)
	if got.State.Index() != 2 {
		t.Errorf("the state is at %d, want 2", got.State.Index())
	}

	must(t, log.files.journal.active.file.Close())
	_, err = log.Replay()
	wantError(t, err, "read entry 1")
	wantError(t, log.load(), "read entry 1")
}

func TestARestoreBehindAnUnreadableStateIsRefused(t *testing.T) {
	restore := testdir.Entry(t, 3, 2, &fsmpb.Command{Op: &fsmpb.Command_RestoreCommit{RestoreCommit: &fsmpb.RestoreCommit{}}})
	wantError(t, readError(madeLog(t, []*raft.Log{restore}, 2, 2, 100)), "newest snapshot")
}

// The directory has no lock file, so only raft.db shows that it is in use.
func TestP9_ALogThatIsOpenIsNotOpenedAgain(t *testing.T) {
	dir := newDir(t, "n1")
	bolt, err := openBolt(filepath.Join(dir, "raft.db"))
	must(t, err)
	bubble.Test(t, func(t *testing.T) {
		wantError(t, readError(dir), "is in use")
		wantError(t, startError(t, dir), "open log store")
	})
	must(t, bolt.Close())
	must(t, readError(dir)) // no node has claimed it yet
}

func TestFilesOfTheWrongKindAreRefused(t *testing.T) {
	dir := newDir(t, "n1")
	must(t, os.WriteFile(filepath.Join(dir, "snapshots"), nil, 0o600))
	wantError(t, startError(t, dir), "open snapshot store")
	must(t, os.WriteFile(filepath.Join(dir, "raft.db"), []byte("text"), 0o600))
	wantError(t, readError(dir), "open log store")

	for name, want := range map[string]string{"lock": "open the lock", "raft.db": "open log store", datadir.Recovered: "look for a recovery"} {
		dir := newDir(t, "n1")
		must(t, os.Symlink(name, filepath.Join(dir, name))) // a loop
		wantError(t, readError(dir), want)
	}
}
