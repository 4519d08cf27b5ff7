//go:build linux

package faults

import (
	"strings"
	"testing"
	"time"
)

// A pipe that nobody reads fills, and what was in it arrives later.
func TestLogPipeBlocks(t *testing.T) {
	log := t.TempDir() + "/log"
	p, err := newLogPipe(log)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.block(t.Context()); err != nil {
		t.Fatal(err)
	}
	written := make(chan struct{})
	go func() {
		defer close(written)
		p.w.WriteString(strings.Repeat("x", pipeBytes))
	}()
	select {
	case <-written:
		t.Error("the pipe took what it has no room for")
	case <-time.After(50 * time.Millisecond):
	}
	p.unblock()
	<-written
	if err := p.close(); err != nil {
		t.Fatal(err)
	}
}
