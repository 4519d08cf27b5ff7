package main

import (
	"bufio"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

// The nodes are paused for longer than A's TTL of 2s after each step of the story.
func TestP7_TheDemoOutlastsPausedNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("pauses real processes for 15 seconds")
	}
	t.Parallel()
	for flag, want := range map[string]string{"--output=text": "10 of 10 kept", "--sql": "3 of 3 kept"} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			if flag == "--sql" {
				testtools.Need(t, "sqlite3")
			}
			cmd := exec.CommandContext(t.Context(), testtools.Program(t), "demo", flag)
			var told, errs strings.Builder
			cmd.Stderr = &errs
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			var nodes []*os.Process
			paused := 0
			step, node := regexp.MustCompile(`^[1345]\. `), regexp.MustCompile(`n\d \(pid (\d+)`)
			for s := bufio.NewScanner(out); s.Scan(); told.WriteString(s.Text() + "\n") {
				for _, match := range node.FindAllStringSubmatch(s.Text(), -1) {
					pid, _ := strconv.Atoi(match[1])
					p, _ := os.FindProcess(pid)
					nodes = append(nodes, p)
				}
				if step.MatchString(s.Text()) {
					paused += pauseProcesses(nodes, 3*time.Second)
				}
			}
			if err := cmd.Wait(); err != nil || errs.Len() > 0 || paused < 3 || !strings.Contains(told.String(), want) {
				t.Errorf("%v after %d pauses\n%s\n%s", err, paused, &told, &errs)
			}
		})
	}
}

// pauseProcesses returns how many of them still ran, and were paused.
func pauseProcesses(all []*os.Process, d time.Duration) int {
	all = slices.DeleteFunc(slices.Clone(all), func(p *os.Process) bool { return p.Signal(syscall.SIGSTOP) != nil })
	time.Sleep(d) // the fault itself
	for _, p := range all {
		p.Signal(syscall.SIGCONT)
	}
	return len(all)
}
