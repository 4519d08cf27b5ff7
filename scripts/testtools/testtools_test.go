package testtools

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestAPortIsReservedOnce(t *testing.T) {
	port := Ports(t, 1)[0]
	if reserve(t, port) {
		t.Errorf("port %d was reserved twice", port)
	}
	for _, address := range []string{fmt.Sprint("127.0.0.1:", port), "127.0.0.1:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		if reserve(t, l.Addr().(*net.TCPAddr).Port) {
			t.Errorf("%s was reserved while in use", l.Addr())
		}
	}
}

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
