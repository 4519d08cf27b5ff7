package datadir

import (
	"strings"
	"testing"
)

// A data directory is one process's, one node's, and of one cluster.
func TestDataDirHasOneOwner(t *testing.T) {
	path := t.TempDir()
	d, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Open(path); err == nil {
		t.Fatal("a second process got the same data directory")
	}
	first, err := d.Identity("n1")
	if err != nil || first.ID == "" {
		t.Fatal(first, err)
	}
	again, err := d.Identity("n1")
	if err != nil || again.ID != first.ID {
		t.Fatalf("the identity changed: %v %v", again, err)
	}
	if _, err := d.Identity("n2"); err == nil || !strings.Contains(err.Error(), "--name n1 starts it") {
		t.Fatalf("under another name: got %v, want a refusal that says how to start it", err)
	}
	d.Close()
	other, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if id, err := other.Identity("n1"); err != nil || id.ID == first.ID {
		t.Fatalf("another directory has the same identity: %v %v", id, err)
	}
}
