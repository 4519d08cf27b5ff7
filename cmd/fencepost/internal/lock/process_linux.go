package lock

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file has the Linux versions of lock's process handling, and reads processes from /proc. process_other.go has
// the fallbacks for other Unix systems.
//
// A processInfo is what /proc says about one process. A processTree finds the job's processes among lock's descendants.

// DieWithParent sets attr so that the kernel kills the new process when the thread that started it exits. The signal
// is KILL, because nobody would be left to follow a TERM with a KILL.
func DieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// adoptOrphans makes lock a subreaper: orphaned descendants become our children, so that we can find and reap them. It
// returns the tree of our descendants. It returns nil if lock can't become a subreaper, or if /proc is missing or
// belongs to another PID namespace.
func adoptOrphans() *processTree {
	err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	if self, _ := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return nil
	}
	t := &processTree{self: os.Getpid(), list: listProcesses, children: listChildren}
	// Children that we have before the job starts are not part of the job, so the tree must remember them. That takes a
	// listing of all processes, which is slow on a big machine, so skip it if there are no children.
	if hasChildren() {
		t.recordInherited()
	}
	return t
}

// hasChildren reports whether this process has any child. It neither blocks, nor reaps a child.
func hasChildren() bool {
	var info unix.Siginfo
	return unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WALL, nil) != unix.ECHILD
}

func listProcesses() []processInfo {
	entries, _ := os.ReadDir("/proc") // after an error, use the entries that were read
	var all []processInfo
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if p, ok := readProcess(pid); ok {
			all = append(all, p)
		}
	}
	return all
}

// maxListedTree limits how many processes listTrees visits, in case a job keeps forking.
const maxListedTree = 10_000

// listTrees lists the processes with the given pids, and their descendants. It can miss some while they fork or exit.
func listTrees(pids []int) []processInfo {
	var all []processInfo
	listed := map[int]bool{}
	for i := 0; i < min(len(pids), maxListedTree); i++ {
		p, ok := readProcess(pids[i])
		if !ok || listed[p.pid] {
			continue
		}
		listed[p.pid] = true
		all = append(all, p)
		pids = append(pids, listChildren(p.pid)...)
	}
	return all
}

// listChildren returns the children of all threads of a process.
func listChildren(parent int) (pids []int) {
	dir := "/proc/" + strconv.Itoa(parent) + "/task/"
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		children, _ := os.ReadFile(dir + thread.Name() + "/children") // empty if the thread has ended
		for field := range strings.FieldsSeq(string(children)) {
			pid, _ := strconv.Atoi(field)
			pids = append(pids, pid)
		}
	}
	return pids
}

// readProcess reads a process from /proc. It returns false if there is no such process.
func readProcess(pid int) (p processInfo, ok bool) {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // empty if the process has ended
	return parseProcessStat(pid, stat)
}

// parseProcessStat reads "pid (name) state parent group session ...", as in proc_pid_stat(5).
// The name may contain spaces and parentheses.
func parseProcessStat(pid int, stat []byte) (p processInfo, ok bool) {
	const startTimeField = 19 // counted from 0, which is the state
	open, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[end+1:]))
	if open < 0 || end < open || len(fields) <= startTimeField {
		return p, false
	}
	p.pid, p.name, p.stopped = pid, string(stat[open+1:end]), fields[0] == "T"
	p.parent, _ = strconv.Atoi(fields[1])
	p.group, _ = strconv.Atoi(fields[2])
	p.session, _ = strconv.Atoi(fields[3])
	p.started, _ = strconv.ParseUint(fields[startTimeField], 10, 64)
	return p, true
}

// ignoreReservedSignals ignores the real-time signals that Go leaves to the C library, such as SIGRTMIN. os/signal
// can't catch them, and they would kill this process. Call it only after the command has started, or the command
// would inherit the setting.
func ignoreReservedSignals() {
	const ignore, maskBytes = 1, 8        // SIG_IGN, and the size of the kernel's signal mask
	for _, s := range []uintptr{32, 34} { // SIGRTMIN as the kernel and as glibc define it
		action := [4]uint64{ignore} // struct sigaction begins with the handler
		unix.RawSyscall6(unix.SYS_RT_SIGACTION, s, uintptr(unsafe.Pointer(&action)), 0, maskBytes, 0, 0)
	}
}

// withoutSIGTTOU runs f with SIGTTOU blocked. The kernel then lets f use the terminal even if our process group is not
// in the foreground.
func withoutSIGTTOU(f func()) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var blocked, before unix.Sigset_t
	blocked.Val[0] = 1 << (unix.SIGTTOU - 1) // signal n is bit n-1 of the set
	unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &before)
	defer unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	f()
}

// calledByShell reports whether our parent is one of the shells that abort a script or loop after Ctrl-C only if
// their child dies of the signal.
func calledByShell() bool {
	program, _ := os.Readlink("/proc/" + strconv.Itoa(os.Getppid()) + "/exe")
	return slices.Contains([]string{"bash", "zsh", "ksh93", "mksh"}, filepath.Base(program))
}

// crashSignals returns the signals that make a Go program exit with a stack dump.
func crashSignals() []os.Signal { return append(portableCrashSignals(), unix.SIGSTKFLT) }
