package main

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/testtools"
)

// openTerminal makes a pseudo-terminal: what is typed into and read from master is
// what a program has on its terminal.
func openTerminal(t *testing.T) (master, program *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("there are no terminals here: %v", err)
	}
	t.Cleanup(func() { master.Close() })
	var number, unlock int32
	for _, call := range []struct {
		what uintptr
		arg  *int32
	}{{syscall.TIOCSPTLCK, &unlock}, {syscall.TIOCGPTN, &number}} {
		if _, _, err := syscall.Syscall(syscall.SYS_IOCTL, master.Fd(), call.what, uintptr(unsafe.Pointer(call.arg))); err != 0 {
			t.Fatal(err)
		}
	}
	program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Close() })
	return master, program
}

// On a terminal the command can read, Ctrl-Z does not stop work under a lease that
// runs on, and Ctrl-C ends it. The shell starts no program here: if Ctrl-Z stops a child
// of dash between vfork and exec, the kernel keeps dash from stopping, and nobody is told.
func TestCommandOnATerminal(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	token := c.API.Acquire("tty", time.Hour)
	s := startScreen(t, exec.Command(c.Program, "lock", "tty", "--wait", "1h", "--endpoints", c.Endpoints(), "--", "sh", "-c", `read line; echo "got $line"; read line`))
	s.see("waiting for lease tty, held by test with token")
	s.press("hello\n")
	c.API.Release("tty", token)
	s.see("got lease tty with token")
	s.see("got hello")
	s.press(ctrlZ)
	s.see("it cannot be suspended")
	s.press(ctrlC)
	if got := s.exit(); got != 130 {
		t.Errorf("exit %d, want 130", got)
	}
	wantFree(t, c, "tty")
}

// A value on a terminal ends with a newline, and moves no cursor. Elsewhere it is what
// was stored.
func TestKeyGetOnATerminal(t *testing.T) {
	t.Parallel()
	const value = "one\ntwo\x1b[2J\xff"
	encoded := base64.StdEncoding.EncodeToString([]byte(value))
	n := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/kv/k": jsonAnswer(wire.Key{Key: "k", ValueBase64: &encoded})})
	if _, stdout, stderr := command(t, "", "kv", "get", "k", "--endpoints", n.URL); stdout != value {
		t.Fatalf("got %q, want %q: %s", stdout, value, stderr)
	}
	master, program := openTerminal(t)
	cmd := exec.Command(testtools.Program(t), "kv", "get", "k", "--endpoints", n.URL)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 4096)
	got, err := master.Read(buf)
	if want := "one\r\ntwo\\x1b[2J\\xff\r\n"; err != nil || string(buf[:got]) != want {
		t.Fatalf("got %q, %v, want %q", buf[:got], err, want)
	}
}
