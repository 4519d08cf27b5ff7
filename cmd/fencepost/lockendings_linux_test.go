package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// An ending is a way in which a supervisor or a person ends a job.
type ending struct {
	job      string // how the command starts its work; by default, as its child
	around   string // what starts lock, with %s in its place
	flags    string
	terminal bool // an interactive shell starts it
	root     bool // it needs root
	end      func(*endedJob)
	overlaps bool // the work outlives its lease
}

// An endedJob has a file locked for as long as any of its processes exists.
type endedJob struct {
	t                             *testing.T
	shell                         *shell // nil without a terminal
	entry                         int    // the process that a supervisor has started, and its group
	lock, watcher, command, child int
}

func (j *endedJob) send(s syscall.Signal, pids ...int) {
	j.t.Helper()
	for i, pid := range pids {
		if err := syscall.Kill(pid, s); err != nil && i == 0 { // the first may have ended the others
			j.t.Fatalf("sending %q to %d: %v", s, pid, err)
		}
	}
}

// slowWork ignores INT and TERM.
const slowWork = `trap "" INT TERM; echo $$ >&8; exec sleep 600`

func killLock(j *endedJob) { j.send(syscall.SIGKILL, j.lock) }
func stopLock(j *endedJob) { j.send(syscall.SIGSTOP, j.lock) }

// expireTimeout has the timeout around lock act as if its time were up.
func expireTimeout(j *endedJob) { j.send(syscall.SIGALRM, j.entry) }

// termThenKill sends KILL once TERM has ended the command, while its child still has time to stop.
func termThenKill(j *endedJob, target int) {
	j.send(syscall.SIGTERM, target)
	poll.Eventually(j.t, "the command has ended", func() bool { return !cli.Alive(j.command) })
	j.send(syscall.SIGKILL, target)
}

func killLockOnceNoted(j *endedJob) {
	awaitLook(j)
	killLock(j)
}

// awaitLook waits until the watcher has made more reads than two looks at the job take. The first may have begun too early.
func awaitLook(j *endedJob) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", j.command))
	twoLooks := 2*len(threads) + 14
	reads := func() (count int) {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", j.watcher))
		_, rest, _ := strings.Cut(string(text), "syscr:")
		fmt.Sscan(rest, &count)
		return count
	}
	before := reads()
	poll.Eventually(j.t, "the watcher has looked at the job", func() bool { return reads() > before+twoLooks })
}

func supervisorEndings() map[string]ending {
	const long = "--kill-after 1h"
	toGroup := func(s syscall.Signal) func(*endedJob) { return func(j *endedJob) { j.send(s, -j.entry) } }
	toAll := func(s syscall.Signal) func(*endedJob) {
		return func(j *endedJob) { j.send(s, j.lock, j.watcher, j.command, j.child) }
	}
	return map[string]ending{
		"KILL the command":        {end: func(j *endedJob) { j.send(syscall.SIGKILL, j.command) }},
		"KILL the group":          {end: toGroup(syscall.SIGKILL)},
		"STOP the group":          {end: toGroup(syscall.SIGSTOP)},
		"HUP the group":           {end: toGroup(syscall.SIGHUP)},
		"QUIT the group":          {end: toGroup(syscall.SIGQUIT)},
		"TERM the group":          {end: toGroup(syscall.SIGTERM)},
		"KILL every process":      {end: toAll(syscall.SIGKILL)},
		"TERM every process":      {end: toAll(syscall.SIGTERM)},
		"TERM lock":               {end: func(j *endedJob) { j.send(syscall.SIGTERM, j.lock) }},
		"TERM and KILL lock":      {flags: long, end: func(j *endedJob) { termThenKill(j, j.lock) }},
		"TERM and KILL the group": {flags: long, end: func(j *endedJob) { termThenKill(j, -j.entry) }},
		"timeout":                 {around: "exec timeout 600 %s", end: expireTimeout},
		"timeout -s KILL":         {around: "exec timeout -s KILL 600 %s", end: expireTimeout},
		"timeout -k 1":            {around: "exec timeout -k 1 600 %s", flags: long, end: expireTimeout},
		"timeout -k 10":           {around: "exec timeout -k 10 600 %s", end: expireTimeout},
		"timeout -s KILL inside": {
			job: `exec timeout -s KILL 600 sh -c "$WORK"`,
			end: func(j *endedJob) { j.send(syscall.SIGALRM, j.command) },
		},
		"TERM the calling shell, and KILL every process": {around: "%s; true", end: func(j *endedJob) {
			j.send(syscall.SIGTERM, j.entry)
			toAll(syscall.SIGKILL)(j)
		}},
		"KILL lock as PID 1": {around: "exec unshare --pid --fork --mount-proc %s", root: true, end: killLock},
		"control: KILL the watcher and lock": {overlaps: true, end: func(j *endedJob) {
			j.send(syscall.SIGKILL, j.watcher)
			poll.Eventually(j.t, "the watcher has ended", func() bool { return !cli.Alive(j.watcher) })
			killLock(j)
		}},
	}
}

func terminalEndings() map[string]ending {
	press := func(keys string) func(*endedJob) { return func(j *endedJob) { j.shell.press(keys) } }
	return map[string]ending{
		"Ctrl-C":        {terminal: true, around: "%s", end: press(ctrlC)},
		"hang-up":       {terminal: true, around: "%s", end: func(j *endedJob) { j.send(syscall.SIGHUP, j.shell.cmd.Process.Pid) }},
		"KILL in front": {terminal: true, around: "%s", end: killLock},
		"kill -9 %1":    {terminal: true, around: "%s &", end: press("kill -9 %1\n")},
		"kill -STOP %1": {terminal: true, around: "%s &", end: press("kill -STOP %1\n")},
		"Ctrl-Z and Ctrl-C": {terminal: true, around: "%s", end: func(j *endedJob) {
			j.shell.press(ctrlZ)
			j.shell.see("cannot be suspended")
			j.shell.press(ctrlC)
		}},
	}
}

// jobShapes kills and stops the lock of each kind of job.
func jobShapes() map[string]ending {
	all := map[string]ending{}
	for name, e := range map[string]ending{
		"one level":          {job: `exec sh -c "$WORK"`},
		"a child":            {},
		"a pipeline":         {job: `sh -c "$WORK" | cat`},
		"timeout":            {job: `timeout 600 sh -c "$WORK"; true`},
		"setsid":             {job: `setsid sh -c "$WORK"; true`},
		"a daemon":           {job: `(setsid env -i sh -c "$WORK" &); sleep 600`},
		"a nested lock":      {job: `exec fencepost lock "$L.inner" --ttl 1h -- sh -c '(setsid sh -c "$WORK" &); sleep 600'`},
		"a script in a lock": {job: `fencepost lock "$L.inner" --ttl 1h -- sh -c 'timeout 600 sh -c "$WORK"; true'; true`},
		"dropping root":      {job: `exec setpriv --reuid 65534 sh -c "$WORK"`, root: true},
		"su in a script":     {job: `su nobody -s /bin/sh -c "$WORK"; true`, root: true},
		"su":                 {job: `exec su nobody -s /bin/sh -c "$WORK"`, root: true, end: killLockOnceNoted},
	} {
		if e.end == nil {
			e.end = killLock
		}
		all["KILL lock, "+name] = e
		e.end = stopLock
		all["STOP lock, "+name] = e
	}
	return all
}

func TestTheOldJobNeverWorksBesideTheNextHolder(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "bash", "flock", "setsid", "timeout")
	c := testtools.StartNodes(t, 1)
	// Most cases wait for a whole TTL, so they all run at once. But only a few start at a time.
	var running sync.WaitGroup
	starting := make(chan struct{}, 4)
	for _, endings := range []map[string]ending{jobShapes(), supervisorEndings(), terminalEndings()} {
		for name, e := range endings {
			starting <- struct{}{}
			started := sync.OnceFunc(func() { <-starting })
			running.Go(func() {
				defer started()
				t.Run(name, func(t *testing.T) { checkEnding(t, c, e, started) })
			})
		}
	}
	running.Wait()
}

func checkEnding(t *testing.T, c *nodes.TestCluster, e ending, started func()) {
	if e.root {
		needRoot(t)
		testtools.Need(t, "setpriv", "su", "unshare")
	}
	j, dir, lease := startEndedJob(t, c, e)
	next := cli.LockAt(t, c, lease, "--ttl", "1h", "--wait", "5m", "--", "flock", "--nonblock", filepath.Join(dir, "held"), "true")
	c.API.AwaitQueue(lease, 1)
	started()

	e.end(j)

	poll.Eventually(t, "the next holder has run", func() bool { return !cli.Alive(next.Cmd.Process.Pid) })
	want := 0
	if e.overlaps {
		want = 1
		j.send(syscall.SIGKILL, j.child)
	}
	if got := next.Exit(); got != want {
		t.Errorf("the next holder exited with %d, want %d; 1 says that the old job was still there: %s", got, want, next.Stderr)
	}
}

// needRoot skips a test without the rights that a container's root usually lacks, too.
func needRoot(t *testing.T) {
	t.Helper()
	if exec.Command("unshare", "--pid", "--fork", "--mount-proc", "true").Run() != nil {
		testtools.Missing(t, "the right to make a PID namespace")
	}
}

// startEndedJob returns once the work runs, and the watcher is ready.
func startEndedJob(t *testing.T, c *nodes.TestCluster, e ending) (j *endedJob, dir, lease string) {
	j = &endedJob{t: t}
	// The grace keeps a busy machine from deciding. Package lock tests when the watcher's KILL is due.
	lock := "fencepost lock $L --ttl 15s --grace 3s " + e.flags + " -- ./job"
	line := fmt.Sprintf(cmp.Or(e.around, "exec %s"), lock)
	dir, lease = t.TempDir(), fmt.Sprintf("%x", filepath.Base(t.Name()))
	if e.terminal {
		j.shell = startShell(t, c)
		dir, lease = j.shell.dir, j.shell.lease
	}
	begin := "exec 8>>pids 9>held; flock 9; echo $PPID $$ >&8; export WORK='" + slowWork + "'\n"
	writeScript(t, filepath.Join(dir, "job"), begin+cmp.Or(e.job, `sh -c "$WORK" & wait`))
	if e.terminal {
		j.shell.press(line + "\n")
	} else {
		j.entry = startInGroup(t, scriptCommand(c, dir, lease, "bash", "-c", line))
	}
	poll.Eventually(t, "the work has begun", func() bool {
		text, _ := os.ReadFile(filepath.Join(dir, "pids"))
		_, err := fmt.Sscan(string(text), &j.lock, &j.command, &j.child)
		return err == nil
	})
	if j.lock != 1 {
		j.watcher = cli.WatcherOf(t, j.lock)
		for _, pid := range append(cli.Children(j.command), j.command) {
			if name, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/comm"); string(name) == "fencepost\n" {
				cli.WatcherOf(t, pid)
			}
		}
		return j, dir, lease
	}
	j.lock = cli.Children(j.entry)[0]
	if children := cli.Children(j.lock); len(children) != 1 {
		t.Errorf("lock as PID 1 has the children %v, want only its command", children)
	}
	return j, dir, lease
}

// scriptCommand returns a command that finds fencepost, the cluster, and the name of a lease in $L.
func scriptCommand(c *nodes.TestCluster, dir, lease string, argv ...string) *exec.Cmd {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(c.Program)+":"+os.Getenv("PATH"), "L="+lease, "FENCEPOST_ENDPOINTS="+c.Endpoints())
	return cmd
}

// startInGroup starts a process in a group of its own, which is killed when the test ends.
func startInGroup(t *testing.T, cmd *exec.Cmd) int {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it is not reaped, so the id is still ours
		cmd.Wait()
	})
	return cmd.Process.Pid
}
