package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/server"
	"fencepost/scripts/testkit/testtools"
)

// devPort is a port for the first node of 'fencepost dev', whose others are free, too.
func devPort(t *testing.T) int {
	t.Helper()
	return testtools.BasePort(t, 0, 1, 2, server.DevRaftPort, server.DevRaftPort+1, server.DevRaftPort+2)
}

// Nodes that start or stop together can't always reach each other, which is no news to who runs them.
func TestADevClusterLogsNothingOfItsOwnStartAndStop(t *testing.T) {
	logged := filepath.Join(t.TempDir(), "log")
	log, err := os.Create(logged)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	port := fmt.Sprint(devPort(t))
	said, out := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		ended <- run(ctx, []string{"dev", "--port", port}, strings.NewReader(""), out, log)
		out.Close()
	}()
	last := ""
	for s := bufio.NewScanner(said); s.Scan(); last = s.Text() {
		if strings.HasPrefix(s.Text(), "Ctrl-C") {
			interrupt()
		}
	}
	code := <-ended
	if text, err := os.ReadFile(logged); err != nil || code != exitDone || last != "stopped" || len(text) > 0 {
		t.Errorf("exit %d, last line %q, %v, log:\n%s", code, last, err, text)
	}
}
