//go:build suite

package systemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// The first process passes these directories to the one that runs the tests.
const (
	imageVariable    = "FENCEPOST_TEST_LAB_IMAGE"
	packagesVariable = "FENCEPOST_TEST_LAB_PACKAGES"
)

// TestMain runs twice. The first process builds what needs the network, starts the second in new
// namespaces, and cleans up after it. The second runs the tests.
func TestMain(m *testing.M) {
	var err error
	if os.Getenv(imageVariable) == "" {
		err = buildAndRun()
	} else if err = mountPrivateDirectories(); err == nil {
		m.Run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "systemd suite:", err)
		os.Exit(1)
	}
}

func buildAndRun() error {
	if os.Geteuid() != 0 {
		return errors.New("needs root, to boot machines")
	}
	for _, program := range []string{"debootstrap", "systemd-nspawn", "ip", "nsenter", "unshare", "dpkg-deb", "ssh-keygen"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: install debootstrap, systemd-container, iproute2 and openssh-client", err)
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer stop()

	temp, err := os.MkdirTemp("", "fencepost-lab-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	cache := cmp.Or(os.Getenv("FENCEPOST_TEST_LAB_CACHE"), temp)
	if !filepath.IsAbs(cache) {
		return fmt.Errorf("FENCEPOST_TEST_LAB_CACHE is %q: give an absolute path", cache)
	}

	image, err := buildImage(ctx, cache)
	if err != nil {
		return fmt.Errorf("building the machines' image: %w", err)
	}
	packages := filepath.Join(temp, "packages")
	if err := buildPackages(ctx, cache, packages); err != nil {
		return err
	}
	return runIsolated(ctx, imageVariable+"="+image, packagesVariable+"="+packages, "TMPDIR="+temp)
}

// runIsolated runs this program again as the first process of new namespaces. When it exits, the
// kernel ends all machines and removes their mounts and networks. Only the cgroups remain.
func runIsolated(ctx context.Context, env ...string) (err error) {
	parent, err := ownCgroup()
	if err != nil {
		return err
	}
	cgroup, err := os.MkdirTemp(parent, "fencepost-lab-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, removeCgroup(cgroup)) }()
	dir, err := os.Open(cgroup)
	if err != nil {
		return err
	}
	defer dir.Close()

	cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWCGROUP, // Go makes all mounts private
		UseCgroupFD:  true,
		CgroupFD:     int(dir.Fd()),
		Pdeathsig:    syscall.SIGKILL,
	}
	runtime.LockOSThread() // Pdeathsig follows the thread that started the child
	defer runtime.UnlockOSThread()
	defer reportCPU(cgroup)
	return cmd.Run()
}

// reportCPU prints what the machines have cost. The shell's 'time' misses processes that were killed with their machine.
func reportCPU(cgroup string) {
	stat, _ := os.ReadFile(cgroup + "/cpu.stat")
	var microseconds int64
	if _, err := fmt.Sscanf(string(stat), "usage_usec %d", &microseconds); err == nil {
		fmt.Printf("the tests and their machines used %d CPU seconds\n", microseconds/1e6)
	}
}

// mountPrivateDirectories hides the host's /proc, /run and cgroups. The machines' disks are in /run.
func mountPrivateDirectories() error {
	if os.Getpid() != 1 {
		return fmt.Errorf("%s is for the suite's own use: unset it", imageVariable)
	}
	for dir, kind := range map[string]string{"/proc": "proc", "/run": "tmpfs", "/sys/fs/cgroup": "cgroup2"} {
		if err := syscall.Mount(kind, dir, kind, 0, ""); err != nil {
			return fmt.Errorf("mounting %s: %w", dir, err)
		}
	}
	return nil
}

// ownCgroup returns the directory of this process's cgroup in the version 2 hierarchy.
func ownCgroup() (string, error) {
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(root + "/unified"); err == nil {
		root += "/unified" // the host also has version 1 hierarchies
	}
	memberships, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(memberships)) {
		if path, ok := strings.CutPrefix(line, "0::"); ok {
			return filepath.Join(root, strings.TrimSpace(path)), nil
		}
	}
	return "", errors.New("needs cgroups of version 2")
}

// removeCgroup removes a cgroup and those below it, once their last processes have exited.
func removeCgroup(cgroup string) error {
	var last error
	timedOut := poll.Until(context.Background(), patience, func() bool {
		var dirs []string
		last = filepath.WalkDir(cgroup, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		for _, dir := range slices.Backward(dirs) {
			last = os.Remove(dir)
		}
		return last == nil
	})
	if timedOut != nil {
		return last
	}
	return nil
}

// patience ends a command that hangs. No test depends on how fast anything is.
const patience = 5 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
