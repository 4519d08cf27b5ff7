//go:build unix

package lock

import "slices"

// A processTree finds the descendants of a job. As a subreaper, we stay their ancestor
// whatever process group or session they make. nil finds none.
type processTree struct {
	self int
	list func() []processInfo // all processes of the machine
	// children lists the children of one process, which is much quicker. Some kernels list none.
	children func(pid int) []int
	// inherited are the descendants that we had before the job started, such as the tee
	// of "exec > >(tee log)". They and their children are not part of the job.
	inherited map[processID]bool
	watcher   processID // our child, and not part of the job either
}

// A processID stays unique when the kernel reuses the pid.
type processID struct {
	pid     int
	started uint64
}

type processInfo struct {
	processID
	name                   string
	parent, group, session int
	stopped                bool
}

type descendant struct {
	processInfo
	daemon     bool // it is in another session than we are
	supervised bool // it runs under a nested lock, which forwards signals to it
}

// recordInherited remembers our current descendants as not being part of the job. Call it before the job starts.
func (t *processTree) recordInherited() {
	t.inherited = map[processID]bool{}
	for _, p := range t.descendants() {
		t.inherited[p.processID] = true
	}
}

// descendants lists the job's processes, parents first, with those that are not yet reaped.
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
	add := func(parent int, supervised bool) {
		for _, p := range children[parent] {
			found = append(found, descendant{processInfo: p, daemon: p.session != self.session, supervised: supervised})
		}
	}
	add(t.self, false)
	for i := 0; i < len(found); i++ {
		add(found[i].pid, found[i].supervised || found[i].name == self.name)
	}
	return found
}

// onlyInherited says that the children that we still have are not the job's. A listing can't
// miss a job that forks and exits: its topmost process is our child, and stays until we reap it.
func (t *processTree) onlyInherited() bool {
	return t == nil || len(t.inherited) > 0 && len(t.descendants()) == 0
}

// jobHasProcesses reports whether the job has a process left. Call it while the watcher is still our child. It is
// polled between TERM and KILL, so where possible it avoids listing all processes, which would delay the KILL.
func (t *processTree) jobHasProcesses() bool {
	children := t.children(t.self)
	if len(t.inherited) == 0 && slices.Contains(children, t.watcher.pid) {
		return len(children) > 1
	}
	return len(t.descendants()) > 0
}
