package machine

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"fencepost/cluster/feed"
	"fencepost/cluster/internal/history"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

func entry(t *testing.T, index, term uint64, c *fsmpb.Command) *raft.Log {
	t.Helper()
	b, err := fsm.Encode(c)
	if err != nil {
		t.Fatal(err)
	}
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: b}
}

// machineAt is a machine that has applied nothing, and what it ended with.
func machineAt() (m *Machine, fatal *[]string) {
	fatal = new([]string)
	m = New(func(uint64, *Grant) bool { return false }, func(err error) { *fatal = append(*fatal, err.Error()) }, feed.New(16, 1), history.New("", 0, nil, nil))
	return m, fatal
}

// A node that met an entry which it does not know stays before it: it applies
// nothing more, and takes no snapshot, which Raft would note as being behind that
// entry, so that a restart would skip it.
func TestP14_NoSnapshotHidesAnUnknownEntry(t *testing.T) {
	m, fatal := machineAt()
	if _, ok := m.Apply(entry(t, 1, 1, cancelOf("db"))).(Applied); !ok {
		t.Fatal("an entry of this version was not applied")
	}
	if _, err := m.Snapshot(); err != nil {
		t.Fatal(err)
	}
	before := m.replica.Digest()
	m.Apply(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand, Data: []byte{0xc2, 0x3e, 0x01, 'x'}})
	if len(*fatal) != 1 || !strings.Contains((*fatal)[0], "entry 2") || !strings.Contains((*fatal)[0], fsm.ErrUnsupported.Error()) {
		t.Fatalf("it ended with %q", *fatal)
	}
	if a := m.Apply(entry(t, 3, 1, cancelOf("db"))); a != nil || m.replica.Digest() != before {
		t.Errorf("it went on with the entry behind: %v", a)
	}
	if _, err := m.Snapshot(); err == nil {
		t.Error("it took a snapshot")
	}
}

// A snapshot of a later version ends the node with a message, whoever sent it: the
// state before it stays, and nothing is read past what is unknown.
func TestP14_ASnapshotOfALaterVersionStopsTheNode(t *testing.T) {
	m, fatal := machineAt()
	m.Apply(entry(t, 1, 1, cancelOf("db")))
	before := m.replica.Digest()
	// A frame with field 1000 of a record.
	later := append([]byte("FENCEPOST\n"), 4, 0xc2, 0x3e, 0x01, 'x')
	if err := m.Restore(readCloser{bytes.NewReader(later)}); !errors.Is(err, fsm.ErrUnsupported) {
		t.Errorf("restored: %v", err)
	}
	if len(*fatal) != 1 || !strings.Contains((*fatal)[0], fsm.ErrUnsupported.Error()) || m.replica.Digest() != before {
		t.Errorf("it ended with %q, digest %x, before %x", *fatal, m.replica.Digest(), before)
	}
	if a := m.Apply(entry(t, 2, 1, cancelOf("db"))); a != nil {
		t.Errorf("it went on: %v", a)
	}
	// One that is only damaged is Raft's to replace.
	m, fatal = machineAt()
	if err := m.Restore(readCloser{bytes.NewReader(later[:8])}); !errors.Is(err, fsm.ErrBadSnapshot) || len(*fatal) != 0 {
		t.Errorf("a damaged snapshot: %v; it ended with %q", err, *fatal)
	}
}

type readCloser struct{ *bytes.Reader }

func (readCloser) Close() error { return nil }

func cancelOf(name string) *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: &fsmpb.Cancel{Name: name, Request: &fsmpb.Request{Key: "k", Path: "p"}}}}
}
