package testtools

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestARaceInAKilledProcessFailsTheRun(t *testing.T) {
	const child = "FENCEPOST_TEST_RACING_CHILD"
	if !Race() {
		t.Skip("needs -race")
	}
	if os.Getenv(child) != "" {
		for range 100 {
			shared, done := 0, make(chan int)
			go func() { shared++; done <- shared }()
			shared++
			<-done
		}
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
		return
	}
	t.Setenv("GORACE", "") // restores what runTests sets
	t.Setenv(child, "1")
	err := runTests(func() int {
		exec.Command(os.Args[0], "-test.run", t.Name()).Run() // tests ignore how a killed server exits
		return 0
	})
	if err == nil || !strings.Contains(err.Error(), "DATA RACE") {
		t.Errorf("got %v, want the child's report", err)
	}
}
