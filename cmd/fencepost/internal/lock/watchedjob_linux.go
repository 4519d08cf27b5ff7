package lock

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// This file runs in the watcher process (see watchermain_linux.go). It finds and kills the job's processes when lock
// has died, or is stopped past the lease's deadline.
//
// A processID is a pid together with the process's start time, so it never means a later process with the same pid. A
// processInfo adds the name, parent, process group and session, as read from /proc. A pidfd is a file descriptor that
// refers to one process, whatever becomes of its pid.

// pidfdSignalProcessGroup is PIDFD_SIGNAL_PROCESS_GROUP of pidfd_send_signal(2), which Linux has since 6.9.
const pidfdSignalProcessGroup = 1 << 2

// A watchedJob is what the watcher knows about the job. The watcher is not an ancestor of the job, and may act hours
// after it last saw a process. By then the kernel may have reused a pid or a group's id. So the watcher never relies
// on such an id alone: it also uses start times, pidfds and the job's mark.
type watchedJob struct {
	// lock passes these three fields in the watcher's arguments.
	command processID
	session int     // the session of lock and its caller
	mark    jobMark // a random number that the job's processes inherit as a resource limit; 0 if there is none

	lockPid      int                // the watcher's parent when it started
	commandPidfd int                // used to signal the command's process group; -1 if there is none
	known        map[processID]bool // the processes that are known to belong to the job
	children     []int              // the command's children at the last listing
	activity     activity           // the command's activity just before the last listing
}

// An activity is a fingerprint of a process that changes whenever the process gets a child. It is cheap to read,
// however many threads the process has.
type activity struct {
	cpuTime      unix.Timespec // the CPU time of all threads, which a fork increases
	mainChildren string        // the main thread's children, since that thread adopts orphans without using CPU time
}

// readActivity returns false if the process's CPU time can't be read.
func readActivity(pid int) (a activity, ok bool) {
	clock := int32(^pid<<3 | 2) // the id of the process's CPU clock, computed as in clock_getcpuclockid(3)
	err := unix.ClockGettime(clock, &a.cpuTime)
	list, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	a.mainChildren = string(list)
	return a, err == nil
}

// initOwnFields initializes the fields that don't come from the watcher's arguments.
func (j *watchedJob) initOwnFields() {
	j.lockPid = os.Getppid()
	j.known = map[processID]bool{j.command: true}
	j.commandPidfd = -1
	fd, err := unix.PidfdOpen(j.command.pid, 0)
	if err == nil && j.command.exists() { // otherwise fd may refer to another process with the same pid
		j.commandPidfd = fd
	}
}

// signalGroup sends s to the command's process group, and reports whether that succeeded. It uses the pidfd, so it
// can't hit a later group with the same id. Signal 0 only tests whether the group exists.
func (j *watchedJob) signalGroup(s unix.Signal) bool {
	return unix.PidfdSendSignal(j.commandPidfd, s, nil, pidfdSignalProcessGroup) == nil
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
		// Make sure that neither the child's pid nor the command's has been reused since the listing.
		if ok && p.parent == j.command.pid && j.command.exists() {
			j.known[p.processID] = true
		}
	}
}

// freeze quickly stops the job with SIGSTOP. It runs before kill, which has to list all processes, and so is slow on a
// big machine.
//
// freeze reaches only the command's group, and the descendants of lock and of known processes. If lock is stopped
// rather than dead, those are the whole job. That is also the case in which speed matters, because the lease is about
// to expire.
func (j *watchedJob) freeze() {
	j.signalGroup(unix.SIGSTOP)
	var roots []int
	if os.Getppid() == j.lockPid { // lock is still alive
		roots = append(roots, j.lockPid)
	}
	for id := range j.known {
		roots = append(roots, id.pid)
	}
	for _, p := range j.find(listTrees(roots), j.mark.isOn, j.signalGroup(0)) {
		j.known[p.processID] = true
		p.signal(unix.SIGSTOP) // not KILL yet: its children would lose the parent by which we find them
	}
}

// kill sends KILL to the job's processes, and then to those that they forked meanwhile.
func (j *watchedJob) kill() {
	killed := map[processID]bool{}
	for range maxKillRounds {
		// List the processes before killing any, while they still have their parents.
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
		// A process that is older than the command can't be the job's. watcherName is the name of all watchers.
		return p.started < j.command.started || p.name == watcherName
	})
	pids := map[int]bool{}
	sessions := map[int]bool{} // the sessions that the job has created, which no other process can join
	var found []processInfo
	add := func(p processInfo) {
		found = append(found, p)
		pids[p.pid] = true
		// Any session other than lock's was created by the job. A dying process shows the session -1.
		sessions[p.session] = p.session != j.session && p.session > 0
		groupExists = groupExists || p.group == j.command.pid
	}
	for _, p := range candidates {
		if j.known[p.processID] || isMarked(p.pid) {
			add(p)
		}
	}
	// Add relatives until a pass finds no new one.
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

// signal sends s to this process, and never to a later one with the same pid.
func (id processID) signal(s unix.Signal) {
	p, err := os.FindProcess(id.pid) // this takes a pidfd, if the kernel has them
	if err != nil {
		return
	}
	defer p.Release()
	if id.exists() {
		p.Signal(s) // errors are ignored, because the watcher has nowhere to report them
	}
}
