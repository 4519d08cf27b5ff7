package lock

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// pidfdSignalProcessGroup is PIDFD_SIGNAL_PROCESS_GROUP of pidfd_send_signal(2), which Linux has since 6.9.
const pidfdSignalProcessGroup = 1 << 2

// A watchedJob is a job as its watcher knows it. The watcher is not the job's ancestor, and may act
// hours after it last looked. So it trusts no bare id of a process or a group, which may be a stranger's by then.
type watchedJob struct {
	command processID
	session int // of lock, and so of its caller
	mark    jobMark

	lock     int                // the watcher's parent at its start
	group    int                // a pidfd of the command, and so of its process group; -1: none
	known    map[processID]bool // processes that were seen to be the job's
	children []int              // the command's, as /proc last listed them
	activity activity           // the command's, just before that listing
}

// An activity changes whenever a process gets a child. It is cheap to read, however many threads the process has.
type activity struct {
	cpuTime      unix.Timespec // of all threads: one that forks has to run
	mainChildren string        // the main thread adopts orphans without running
}

// readActivity returns false if the process's CPU time can't be read.
func readActivity(pid int) (a activity, ok bool) {
	clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) makes it
	err := unix.ClockGettime(clock, &a.cpuTime)
	list, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	a.mainChildren = string(list)
	return a, err == nil
}

// open prepares the fields that are not in the watcher's arguments.
func (j *watchedJob) open() {
	j.lock = os.Getppid()
	j.known = map[processID]bool{j.command: true}
	j.group = -1
	fd, err := unix.PidfdOpen(j.command.pid, 0)
	if err == nil && j.command.exists() { // else the pid may have been reused
		j.group = fd
	}
}

// signalGroup says whether it has reached the command's process group. It can't reach a later one of the same id.
func (j *watchedJob) signalGroup(s unix.Signal) bool {
	return unix.PidfdSendSignal(j.group, s, nil, pidfdSignalProcessGroup) == nil
}

// rememberChildren adds the command's children to j.known. When lock dies, the kernel kills the command, and its
// children become orphans. Without this list, the watcher could miss those that lack the job's mark, such as the
// child of su, which resets all limits.
func (j *watchedJob) rememberChildren() {
	now, ok := readActivity(j.command.pid)
	// listChildren reads a file for each thread, so skip it if the command's activity is unchanged. But never skip it
	// for a job without a mark, because the watcher then depends on the list. That happens on gVisor, a container
	// sandbox, which also samples the CPU time too rarely to show every fork.
	if j.mark != 0 && ok && now == j.activity {
		return
	}
	j.activity = now
	children := listChildren(j.command.pid)
	if slices.Equal(children, j.children) {
		return
	}
	j.children = children
	maps.DeleteFunc(j.known, func(id processID, _ bool) bool { return !id.exists() })
	for _, pid := range children {
		p, ok := readProcess(pid)
		if ok && p.parent == j.command.pid && j.command.exists() {
			j.known[p.processID] = true
		}
	}
}

// freeze stops what it can find of the job without a listing of all processes, which takes long on a
// big machine. That is all of it if lock is only stopped, and then the lease is about to expire.
func (j *watchedJob) freeze() {
	j.signalGroup(unix.SIGSTOP)
	var roots []int
	if os.Getppid() == j.lock {
		roots = append(roots, j.lock)
	}
	for id := range j.known {
		roots = append(roots, id.pid)
	}
	for _, p := range j.find(listTrees(roots), j.mark.isOn, j.signalGroup(0)) {
		j.known[p.processID] = true
		p.signal(unix.SIGSTOP) // not KILL, which would part its children from it
	}
}

// kill sends KILL to the job's processes, and then to those that they forked meanwhile.
func (j *watchedJob) kill() {
	killed := map[processID]bool{}
	for range maxKillRounds {
		// Listed first, while they still have their parents.
		all := listProcesses()
		found := j.find(all, j.mark.isOn, j.signalGroup(0))
		j.signalGroup(unix.SIGKILL)
		before := len(killed)
		for _, p := range found {
			if !killed[p.processID] {
				killed[p.processID] = true
				j.known[p.processID] = true
				p.signal(unix.SIGKILL)
			}
		}
		if len(killed) == before {
			return
		}
	}
}

// find returns those processes in all that belong to the job. It starts with the known and the marked ones, and adds
// their relatives: their children, the members of sessions that the job has created, and the command's process group.
// That group is added only if its id can't have been reused: if the caller passes groupExists, or if one of the job's
// processes is in it.
//
// The result is sorted oldest first. So a script is killed before its child, and can't go on to its next step. It
// leaves out the watcher of a nested lock, which has to kill that lock's job.
func (j *watchedJob) find(all []processInfo, isMarked func(pid int) bool, groupExists bool) []processInfo {
	candidates := slices.DeleteFunc(slices.Clone(all), func(p processInfo) bool {
		return p.started < j.command.started || p.name == watcherName
	})
	pids := map[int]bool{}
	sessions := map[int]bool{} // that the job has made: nobody else can join them
	var found []processInfo
	add := func(p processInfo) {
		found = append(found, p)
		pids[p.pid] = true
		sessions[p.session] = p.session != j.session && p.session > 0 // a dying process shows -1
		groupExists = groupExists || p.group == j.command.pid
	}
	for _, p := range candidates {
		if j.known[p.processID] || isMarked(p.pid) {
			add(p)
		}
	}
	for before := -1; len(found) > before; {
		before = len(found)
		for _, p := range candidates {
			related := pids[p.parent] || sessions[p.session] || groupExists && p.group == j.command.pid
			if related && !pids[p.pid] {
				add(p)
			}
		}
	}
	slices.SortFunc(found, func(a, b processInfo) int {
		return cmp.Or(cmp.Compare(a.started, b.started), cmp.Compare(a.pid, b.pid))
	})
	return found
}

func (id processID) exists() bool {
	p, ok := readProcess(id.pid)
	return ok && p.processID == id
}

// signal sends to this process, and to no later one with its pid.
func (id processID) signal(s unix.Signal) {
	p, err := os.FindProcess(id.pid) // this takes a pidfd, if the kernel has them
	if err != nil {
		return
	}
	defer p.Release()
	if id.exists() {
		p.Signal(s) // nobody is left to hear of a process that we may not signal
	}
}
