//go:build unix

package lock

import "slices"

// A processTree finds the processes of a job among lock's descendants. lock is a subreaper: a descendant whose parent
// dies becomes lock's child. So lock stays the ancestor of all the job's processes, even of those that start a new
// process group or session. A nil *processTree finds none.
type processTree struct {
	self int                  // lock's pid
	list func() []processInfo // lists all processes of the machine
	// children lists the children of one process, which is much quicker than list. On some kernels it returns
	// nothing.
	children func(pid int) []int
	// inherited are the descendants that we had before the job started, such as the tee
	// of "exec > >(tee log)". They and their children are not part of the job.
	inherited map[processID]bool
	watcher   processID // the watcher process, which is our child but not part of the job
}

// A processID identifies a process even if the kernel reuses its pid.
type processID struct {
	pid     int
	started uint64 // the start time, in clock ticks since boot
}

// A processInfo is what /proc says about one process.
type processInfo struct {
	processID
	name                   string
	parent, group, session int  // the parent's pid, and the ids of the process group and the session
	stopped                bool // whether a signal has stopped the process
}

// A descendant is a process of the job.
type descendant struct {
	processInfo
	daemon     bool // whether it is in a different session from lock
	supervised bool // whether it runs under a nested lock, which forwards signals to it
}

// recordInherited remembers our current descendants as not being part of the job. Call it before the job starts.
func (t *processTree) recordInherited() {
	t.inherited = map[processID]bool{}
	for _, p := range t.descendants() {
		t.inherited[p.processID] = true
	}
}

// descendants lists the job's processes, parents before their children. It includes zombies.
func (t *processTree) descendants() []descendant {
	if t == nil {
		return nil
	}
	var self processInfo
	children := map[int][]processInfo{}
	for _, p := range t.list() {
		if p.pid == t.self {
			self = p
		} else if !t.inherited[p.processID] && p.processID != t.watcher {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	var found []descendant
	// add appends the children of parent to found. The loop below calls it for each process found, breadth first.
	add := func(parent int, supervised bool) {
		for _, p := range children[parent] {
			found = append(found, descendant{processInfo: p, daemon: p.session != self.session, supervised: supervised})
		}
	}
	add(t.self, false)
	for i := 0; i < len(found); i++ {
		isNestedLock := found[i].name == self.name
		add(found[i].pid, found[i].supervised || isNestedLock)
	}
	return found
}

// onlyInherited reports whether all our remaining children are inherited, so that none belongs to the job. Call it only
// if lock still has children: if we have inherited none, it takes them for the job's without looking. A nil tree can't
// tell, and returns true.
//
// The listing can't miss a job that keeps forking and exiting: the job's topmost process is our child, and stays listed
// until we reap it.
func (t *processTree) onlyInherited() bool {
	return t == nil || len(t.inherited) > 0 && len(t.descendants()) == 0
}

// jobHasProcesses reports whether the job has a process left. Call it while the watcher is still our child. It is
// polled between TERM and KILL, so where possible it avoids listing all processes, which would delay the KILL.
func (t *processTree) jobHasProcesses() bool {
	children := t.children(t.self)
	// The quick way: without inherited processes, every child but the watcher is the job's. If the watcher is missing
	// from children, this kernel doesn't list children.
	if len(t.inherited) == 0 && slices.Contains(children, t.watcher.pid) {
		return len(children) > 1
	}
	return len(t.descendants()) > 0
}
