//go:build unix

package datadir

import (
	"testing"

	"golang.org/x/sys/unix"
)

// Between its fork and its exec, a child has copies of all descriptors.
func TestCloseUnlocksBesideACopyOfTheDescriptor(t *testing.T) {
	d, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	inChild, err := unix.Dup(int(d.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inChild)
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := Open(d.Path)
	if err != nil {
		t.Fatalf("after Close: %v", err)
	}
	again.Close()
}
