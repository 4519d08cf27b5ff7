package main

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/scripts/testkit/poll"
)

const ctrlC, ctrlZ = "\x03", "\x1a"

// A screen is a program that leads a session on a pseudo-terminal.
type screen struct {
	t      *testing.T
	cmd    *exec.Cmd
	master *os.File
	done   chan struct{}
	seen   int // how much of shown has been matched

	mu    sync.Mutex // guards shown
	shown strings.Builder
}

func startScreen(t *testing.T, cmd *exec.Cmd) *screen {
	t.Helper()
	master, program := openTerminal(t)
	s := &screen{t: t, cmd: cmd, master: master, done: make(chan struct{})}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		cmd.Wait()
		close(s.done)
	}()
	go func() {
		for buf := make([]byte, 4096); ; {
			n, err := master.Read(buf)
			if err != nil {
				return
			}
			s.mu.Lock()
			s.shown.Write(buf[:n])
			s.mu.Unlock()
		}
	}()
	t.Cleanup(func() {
		entries, _ := os.ReadDir("/proc")
		for _, e := range entries {
			pid, err := strconv.Atoi(e.Name())
			if session, _ := unix.Getsid(pid); err == nil && session == cmd.Process.Pid {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		<-s.done
		if t.Failed() {
			t.Logf("the terminal shows:\n%s", s.text())
		}
	})
	return s
}

func (s *screen) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shown.String()
}

func (s *screen) press(keys string) {
	s.t.Helper()
	if _, err := s.master.WriteString(keys); err != nil {
		s.t.Fatal(err)
	}
}

// see waits for text after the text that was last seen.
func (s *screen) see(text string) {
	s.t.Helper()
	poll.Eventually(s.t, "the terminal shows "+text, func() bool {
		i := strings.Index(s.text()[s.seen:], text)
		if i >= 0 {
			s.seen += i + len(text)
		}
		return i >= 0
	})
}

func (s *screen) exit() int {
	s.t.Helper()
	select {
	case <-s.done:
	case <-time.After(time.Minute):
		s.t.Fatal("the program on the terminal does not end")
	}
	return s.cmd.ProcessState.ExitCode()
}
