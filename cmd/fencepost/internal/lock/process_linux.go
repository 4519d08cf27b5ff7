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

// DieWithParent has the kernel kill the process that is started when the thread
// that starts it ends: with KILL, since nobody is left to follow up a TERM.
func DieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// adoptOrphans makes what our children leave behind our children, so that we can find
// and reap it. The tree is nil if /proc is missing, or is that of another PID namespace.
func adoptOrphans() *processTree {
	err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	if self, _ := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return nil
	}
	t := &processTree{self: os.Getpid(), list: listProcesses, children: listChildren}
	if hasChildren() { // a listing takes long on a big machine
		t.recordInherited()
	}
	return t
}

func hasChildren() bool {
	var info unix.Siginfo
	return unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WALL, nil) != unix.ECHILD
}

func listProcesses() []processInfo {
	entries, _ := os.ReadDir("/proc") // after an error, those that were read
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

// maxListedTree bounds the listing of a job that keeps forking.
const maxListedTree = 10_000

// listTrees lists these processes and their descendants. It can miss some while they fork or exit.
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

func readProcess(pid int) (p processInfo, ok bool) {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // empty if the process has ended
	return parseProcessStat(pid, stat)
}

// parseProcessStat reads "pid (name) state parent group session ...", as in proc_pid_stat(5).
// The name may contain spaces and parentheses.
func parseProcessStat(pid int, stat []byte) (p processInfo, ok bool) {
	const startTimeField = 19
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

// ignoreReservedSignals ignores the real-time signals that Go leaves to the C library, such
// as SIGRTMIN. os/signal can't catch them, and they would end us. Call it after the
// command has started, which would inherit that.
func ignoreReservedSignals() {
	const ignore, maskBytes = 1, 8
	for _, s := range []uintptr{32, 34} {
		action := [4]uint64{ignore} // struct sigaction begins with the handler
		unix.RawSyscall6(unix.SYS_RT_SIGACTION, s, uintptr(unsafe.Pointer(&action)), 0, maskBytes, 0, 0)
	}
}

// inBackground runs f, which may use the terminal although our group is not in its foreground.
// The kernel allows that to a thread that blocks SIGTTOU.
func inBackground(f func()) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var blocked, before unix.Sigset_t
	blocked.Val[0] = 1 << (unix.SIGTTOU - 1)
	unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &before)
	defer unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	f()
}

// calledByShell says that our parent is a shell that ends its script or loop after Ctrl-C
// only if we die of the signal.
func calledByShell() bool {
	program, _ := os.Readlink("/proc/" + strconv.Itoa(os.Getppid()) + "/exe")
	return slices.Contains([]string{"bash", "zsh", "ksh93", "mksh"}, filepath.Base(program))
}

// crashSignals would end a Go program with a stack dump.
func crashSignals() []os.Signal { return append(portableCrashSignals(), unix.SIGSTKFLT) }
