// Command oldkernel runs a program as a server with systemd and Linux before 6.9 would:
//
//	oldkernel PROGRAM ARGS...
//
// A seccomp filter answers pidfd_send_signal with EINVAL whenever it has flags, so no process
// group can be signalled through a pidfd. The program gets a session of its own, and its orphans are
// reaped at once. oldkernel exits with the program's code, or with 125 if the imitation fails.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/cpu"
	"golang.org/x/sys/unix"
)

func main() {
	code, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "oldkernel:", err)
		os.Exit(125)
	}
	os.Exit(code)
}

func run(argv []string) (code int, err error) {
	if len(argv) == 0 {
		return 0, errors.New("usage: oldkernel PROGRAM ARGS")
	}
	runtime.LockOSThread() // the filter is on this thread, and on what it starts
	if err := installFilter(); err != nil {
		return 0, fmt.Errorf("installing the seccomp filter: %w", err)
	}
	if err := checkFilter(); err != nil {
		return 0, err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("becoming a subreaper: %w", err)
	}
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	return reapUntil(cmd.Process.Pid)
}

func installFilter() error {
	const callOffset = 0      // in struct seccomp_data
	flagsOffset := uint32(40) // the fourth argument, which has 32 of its 64 bits in use
	if cpu.IsBigEndian {
		flagsOffset += 4
	}
	const load, ifEqual = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: load, K: callOffset},
		{Code: ifEqual, K: unix.SYS_PIDFD_SEND_SIGNAL, Jf: 3},
		{Code: load, K: flagsOffset},
		{Code: ifEqual, K: 0, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EINVAL)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	install := func() error {
		_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program)))
		if errno != 0 {
			return errno
		}
		return nil
	}
	if err := install(); err != unix.EACCES {
		return err
	}
	// An ordinary user has to give up setuid programs first.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	return install()
}

// checkFilter uses a bad descriptor, which the kernel looks at only after it has accepted the flags.
func checkFilter() error {
	const processGroup = 1 << 2
	withFlag := unix.PidfdSendSignal(-1, 0, nil, processGroup)
	without := unix.PidfdSendSignal(-1, 0, nil, 0)
	if withFlag != unix.EINVAL || without == unix.EINVAL {
		return fmt.Errorf("the filter does not work: pidfd_send_signal answers %q with a flag, and %q without", withFlag, without)
	}
	return nil
}

// reapUntil reaps all children until this one has ended, and returns its exit code as a shell would.
func reapUntil(child int) (code int, err error) {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case err != nil && err != unix.EINTR:
			return 0, fmt.Errorf("reaping: %w", err)
		case pid == child && status.Signaled():
			return 128 + int(status.Signal()), nil
		case pid == child:
			return status.ExitStatus(), nil
		}
	}
}
