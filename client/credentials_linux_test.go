package client

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// Opening a named pipe without a writer hangs, as a read of a network file system can.
func TestAFileThatHangsHoldsUpNoCall(t *testing.T) {
	t.Parallel()
	path := writeFile(t, filepath.Join(t.TempDir(), "token"), "SECRET-1")
	n := newNode(t, ok(granted))
	c := newClient(t, []string{n.URL}, WithBearerTokenFile(path))
	if err := errors.Join(os.Remove(path), syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.caller.Credentials.Reread(t.Context(), 0, 0)
	must(c.Grant(within(t, time.Minute), "a"))
	if got := tokenOf(n.requests()[0]); got != "SECRET-1" {
		t.Errorf("sent %q", got)
	}
	c.Close()
	must(os.OpenFile(path, os.O_WRONLY, 0)).Close() // waits for the read, and ends it
}
