package lock

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/scripts/testkit/poll"
)

// wantDue makes a change, and checks when the watcher's timer then expires. That timer runs in real time.
func wantDue(t *testing.T, w *watcher, want time.Duration, change func()) {
	t.Helper()
	var before, after unix.Timespec
	var setting unix.ItimerSpec
	unix.ClockGettime(unix.CLOCK_BOOTTIME, &before)
	change()
	synctest.Wait()
	if err := unix.TimerfdGettime(w.timer, &setting); err != nil {
		t.Fatal(err)
	}
	unix.ClockGettime(unix.CLOCK_BOOTTIME, &after)
	got, elapsed := time.Duration(setting.Value.Nano()), time.Duration(after.Nano()-before.Nano())
	if got > want || got < want-elapsed {
		t.Errorf("KILL is due in %s, want %s", got, want)
	}
}

func TestTheWatchersKillIsDueBetweenOursAndTheNextHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lease := &sleepyLease{lost: make(chan struct{})}
		renewed := make(chan struct{})
		w := &watcher{lease: lease, renewed: renewed, warnings: io.Discard}
		defer w.dismiss()
		wantDue(t, w, 23*time.Second, func() {
			lease.leave(20 * time.Second)
			theirs, err := w.openLinkAndTimer()
			if err != nil {
				t.Fatal(err)
			}
			unix.Close(theirs)
		})
		wantDue(t, w, 57*time.Second, func() {
			lease.leave(54 * time.Second)
			renewed <- struct{}{}
		})
		wantDue(t, w, 42*time.Second, func() { // without the hook
			lease.leave(40 * time.Second)
			time.Sleep(rearmEvery)
		})
	})
}

type shortLease struct{ *sleepyLease }

func (shortLease) TTL() time.Duration { return time.Second }

func TestTheWatcherLeavesTheTimeAfterTermAtAForcedRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lease := shortLease{&sleepyLease{lost: make(chan struct{})}}
		lease.leave(time.Millisecond)
		w := &watcher{lease: lease}
		defer w.dismiss()
		theirs, err := w.openLinkAndTimer()
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(theirs)
		wantDue(t, w, 2*clusterLossKillDelay, func() { close(lease.lost) })
	})
}

func TestTheWatcherFindsTheJobAndNoStranger(t *testing.T) {
	const callers, command, marked = 5, 100, 200
	process := func(pid, parent, group, session int) processInfo {
		return processInfo{processID: processID{pid, 1000 + uint64(pid)}, parent: parent, group: group, session: session}
	}
	reused := process(command, 1, command, callers)
	reused.started = 9000
	older := process(50, 1, command, callers)
	nestedWatcher := process(201, marked, 201, 201)
	nestedWatcher.name = watcherName
	inGroup := process(300, 1, command, callers)
	for name, tt := range map[string]struct {
		all        []processInfo
		groupLasts bool
		want       []int
	}{
		"descendants, the oldest first":     {all: []processInfo{process(102, 101, 102, callers), process(101, command, 101, callers), process(command, 9, command, callers)}, want: []int{command, 101, 102}},
		"a session that the job has made":   {all: []processInfo{process(marked, 1, 150, 150), process(300, 1, 300, 150)}, want: []int{marked, 300}},
		"the caller's session and group":    {all: []processInfo{process(marked, 1, 7, callers), process(300, 1, 7, callers)}, want: []int{marked}},
		"the sessions of dying processes":   {all: []processInfo{process(marked, 0, -1, -1), process(300, 0, -1, -1)}, want: []int{marked}},
		"the group, by one of its members":  {all: []processInfo{process(marked, 1, command, callers), inGroup}, want: []int{marked, 300}},
		"the group, by the kernel's word":   {all: []processInfo{inGroup, older}, groupLasts: true, want: []int{300}},
		"another group with its id":         {all: []processInfo{inGroup}},
		"another process with its pid":      {all: []processInfo{reused, process(300, command, command, callers)}},
		"the watcher of a lock in that job": {all: []processInfo{process(marked, 1, command, callers), nestedWatcher}, want: []int{marked}},
	} {
		id := process(command, 0, 0, 0).processID
		job := watchedJob{command: id, session: callers, known: map[processID]bool{id: true}}
		var got []int
		for _, p := range job.find(tt.all, func(pid int) bool { return pid == marked }, tt.groupLasts) {
			got = append(got, p.pid)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestKillSparesALaterProcessWithTheSamePID(t *testing.T) {
	cmd := exec.Command("sleep", "600")
	var err error
	mark := markChildren(func() { err = cmd.Start() })
	if err != nil {
		t.Fatal(err)
	}
	if mark != 0 && (!mark.isOn(cmd.Process.Pid) || mark.isOn(os.Getpid())) {
		t.Error("the mark is not on the child alone")
	}
	p, _ := readProcess(cmd.Process.Pid)

	processID{p.pid, p.started - 1}.signal(unix.SIGKILL)

	cmd.Process.Signal(unix.SIGTERM)
	if err := cmd.Wait(); cmd.ProcessState.String() != "signal: terminated" {
		t.Errorf("the later process ended with %v", err)
	}
}

func TestTheWatcherFreezesTheJobOutsideItsGroupToo(t *testing.T) {
	cmd := exec.Command("sh", "-c", "setsid sh -c 'echo $$; exec sleep 600' & wait")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	command, _ := readProcess(cmd.Process.Pid)
	session, _ := unix.Getsid(0)
	job := watchedJob{command: command.processID, session: session}
	job.initOwnFields()
	defer job.kill()
	var child int
	if _, err := fmt.Fscan(out, &child); err != nil {
		t.Fatal(err)
	}

	job.freeze()

	poll.Eventually(t, "the child is stopped", func() bool {
		p, _ := readProcess(child)
		return p.stopped
	})
}

func TestWaitingForTheJobsEndListsAllProcessesOnlyIfItMust(t *testing.T) {
	const self, watcher, orphan = 10, 11, 12
	for name, tt := range map[string]struct {
		children     []int
		want, listed bool
	}{
		"only the watcher is left":     {children: []int{watcher}},
		"an orphan is left":            {children: []int{watcher, orphan}, want: true},
		"the kernel lists no children": {want: true, listed: true},
	} {
		listed := false
		tree := &processTree{self: self, watcher: processID{pid: watcher}}
		tree.children = func(int) []int { return tt.children }
		tree.list = func() []processInfo {
			listed = true
			return []processInfo{{processID: processID{pid: orphan}, parent: self}}
		}
		if got := tree.jobHasProcesses(); got != tt.want || listed != tt.listed {
			t.Errorf("%s: got %t, and listed: %t; want %t and %t", name, got, listed, tt.want, tt.listed)
		}
	}
}

func TestTheWatcherListsTheThreadsOfAnIdleCommandOnlyWithoutAMark(t *testing.T) {
	cmd := exec.Command("sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	command, _ := readProcess(cmd.Process.Pid)
	job := watchedJob{command: command.processID, mark: 1, known: map[processID]bool{}}
	lists := func() bool {
		job.children = []int{1}
		job.rememberChildren()
		return len(job.children) == 0
	}

	poll.Eventually(t, "a look leaves the last listing as it is", func() bool { return !lists() })

	job.mark = 0
	for look := range 100 {
		if !lists() {
			t.Fatalf("without a mark, look %d has not listed the children", look)
		}
	}
}
