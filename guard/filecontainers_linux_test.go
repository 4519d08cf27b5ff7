package guard

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

// A fileUser is a process of testdata/fileuser.
type fileUser struct {
	t   *testing.T
	in  io.Writer
	out *bufio.Scanner
}

func runIn(t *testing.T, dir string, command ...string) string {
	t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return string(out)
}

// buildFileUser builds the program with the package guard of a commit, or with today's for "".
func buildFileUser(t *testing.T, commit string) (program string) {
	t.Helper()
	testtools.DependOn(t, "testdata/fileuser")
	temp := t.TempDir()
	dir := "."
	tags := ""
	if commit != "" {
		if exec.Command("git", "cat-file", "-e", commit).Run() != nil {
			testtools.Missing(t, "needs the git history")
		}
		runIn(t, "..", "git", "archive", "-o", temp+"/release.tar", commit)
		runIn(t, temp, "tar", "-xf", "release.tar")
		dir = temp + "/guard"
		if _, err := os.Stat(dir + "/testdata/fileuser"); err != nil { // releases before 0.3.0 lack the program
			runIn(t, "..", "cp", "go.mod", "go.sum", temp)
			tags = "noread"
			fileMust(t, os.CopyFS(dir+"/testdata/fileuser", os.DirFS("testdata/fileuser")))
		}
	}
	program = temp + "/fileuser"
	runIn(t, dir, "go", "build", "-tags="+tags, "-buildvcs=false", "-ldflags=-w", "-o", program, "./testdata/fileuser")
	return program
}

func startFileUser(t *testing.T, namespaces uintptr, command ...string) fileUser {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces}
	cmd.Stderr = os.Stderr
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	fileMust(t, errIn, errOut, cmd.Start())
	t.Cleanup(func() {
		cancel()
		cmd.Wait()
	})
	return fileUser{t, in, bufio.NewScanner(out)}
}

const containerNamespaces = syscall.CLONE_NEWNS | syscall.CLONE_NEWPID

func needContainers(t *testing.T) {
	t.Helper()
	probe := exec.Command("true")
	probe.SysProcAttr = &syscall.SysProcAttr{Cloneflags: containerNamespaces}
	if err := probe.Run(); err != nil {
		testtools.Missing(t, "needs root, to create namespaces: "+err.Error())
	}
}

// startContainer runs the program with a root directory, namespaces and a user of its own.
// mounts are pairs of a source and a target.
func startContainer(t *testing.T, program string, uid int, mounts ...string) fileUser {
	t.Helper()
	root := t.TempDir()
	fileMust(t, os.Chmod(root, 0o755))
	return startFileUser(t, containerNamespaces, append([]string{program, root, fmt.Sprint(uid)}, mounts...)...)
}

func (u fileUser) send(command string) { fmt.Fprintln(u.in, command) }

func (u fileUser) wantAnswer(command, want string) {
	u.t.Helper()
	u.out.Scan()
	if got := u.out.Text(); !strings.Contains(got, want) {
		u.t.Fatalf("%s: got %q, want %q", command, got, want)
	}
}

func (u fileUser) do(command, want string) {
	u.t.Helper()
	u.send(command)
	u.wantAnswer(command, want)
}

// newVolume returns a directory that every user can write.
func newVolume(t *testing.T) string {
	t.Helper()
	volume := filepath.Join(t.TempDir(), "volume")
	fileMust(t, os.Mkdir(volume, 0o777), os.Chmod(volume, 0o777))
	return volume
}

func needExtendedAttributes(t *testing.T) {
	t.Helper()
	if err := syscall.Setxattr(t.TempDir(), "user.test", []byte("1"), 0); err != nil {
		testtools.Missing(t, "needs a temporary directory with extended attributes: "+err.Error())
	}
}

// takeTurns has two programs hold one thing, each under its own name for it.
func takeTurns(first fileUser, firstPath string, second fileUser, secondPath string) {
	first.t.Helper()
	first.do("hold "+firstPath+" 20", "ok")
	second.do("try "+secondPath+" 30", "waits")
	first.do("release", "ok")
	second.do("hold "+secondPath+" 10", "stale")
	second.do("hold "+secondPath+" 30", "ok")
	second.do("release", "ok")
	first.do("hold "+firstPath+" 20", "stale")
}

func TestContainersShareAWatermark(t *testing.T) {
	t.Parallel()
	needContainers(t)
	needExtendedAttributes(t)
	program := buildFileUser(t, "")
	for name, users := range map[string][2]int{"root": {0, 0}, "other users": {1001, 1002}, "root and another user": {0, 1002}} {
		t.Run(name, func(t *testing.T) {
			volume := newVolume(t)
			a := startContainer(t, program, users[0], volume, "/data")
			b := startContainer(t, program, users[1], volume, "/mnt/shared")
			takeTurns(a, "/data", b, "mnt/shared/")
			a.do("hold /data 40", "ok")
			b.do("hold /mnt/shared 30", "stale") // without waiting for the release
			b.do("write /mnt/shared/new 30", "stale")
			for _, command := range []string{"write %s/file %d", "put %s %d"} {
				a.do(fmt.Sprintf(command, "/data", 50), "ok")
				b.do(fmt.Sprintf(command, "/mnt/shared", 45), "stale")
				b.do(fmt.Sprintf(command, "/mnt/shared", 60), "ok")
			}
		})
	}
	t.Run("the host is first", func(t *testing.T) {
		volume := newVolume(t)
		takeTurns(startFileUser(t, 0, program), volume, startContainer(t, program, 1001, volume, "/data"), "/data")
	})
	t.Run("the host is second", func(t *testing.T) {
		volume := newVolume(t)
		takeTurns(startContainer(t, program, 1001, volume, "/data"), "/data", startFileUser(t, 0, program), volume)
	})
	t.Run("one mounts the parent", func(t *testing.T) {
		volume := newVolume(t)
		takeTurns(startContainer(t, program, 0, filepath.Dir(volume), "/all"), "/all/volume", startContainer(t, program, 1001, volume, "/data"), "/data")
	})
	t.Run("the holder empties the volume", func(t *testing.T) {
		volume := newVolume(t)
		a, b := startContainer(t, program, 1001, volume, "/data"), startContainer(t, program, 1002, volume, "/data")
		a.do("hold /data 20", "ok")
		fileMust(t, os.Remove(volume+"/..fence"), os.Remove(volume+"/..lock"))
		b.do("hold /data 10", "stale")
		b.do("try /data 30", "waits")
		a.do("release", "ok")
		b.do("hold /data 10", "stale")
	})
	t.Run("a file that is mounted on its own", func(t *testing.T) {
		file := newVolume(t) + "/file"
		fileMust(t, os.WriteFile(file, nil, 0o666))
		a := startContainer(t, program, 0, file, "/file")
		b := startContainer(t, program, 0, file, "/other")
		takeTurns(a, "/file", b, "/other")
		a.do("read /file 40", "ok")
		b.do("hold /other 30", "stale")
		b.do("read /other 30", "stale")
		a.do("write /file 40", "mount the directory")
	})
}

func TestReleasedProgramsShareFilesWithTodays(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the releases")
	}
	t.Parallel()
	needContainers(t)
	current := buildFileUser(t, "")
	for version, commit := range map[string]string{
		"0.1.0": "28f7d6ae82104d1a4321868c75f1c198bb43e082",
		"0.2.0": "90f177254a181252384ae801ca39ac292c09df70",
		"0.3.0": "98bb882d60084bee5ac8953b986692328e863ef6",
	} {
		t.Run(version, func(t *testing.T) {
			released := buildFileUser(t, commit)
			old, now := startFileUser(t, 0, released), startFileUser(t, 0, current)
			for _, pair := range [][2]fileUser{{old, now}, {now, old}} {
				first, second := pair[0], pair[1]
				dir := newVolume(t)
				file := newVolume(t) + "/file"
				takeTurns(first, dir, second, dir)
				takeTurns(first, file, second, file)
				for _, command := range []string{"write " + file, "put " + newVolume(t)} {
					first.do(command+" 50", "ok")
					second.do(command+" 40", "stale")
				}
			}

			// What an old program has stored beside a mount point still counts, and still rises.
			volume, root := newVolume(t), t.TempDir()
			takeTurns(startFileUser(t, containerNamespaces, released, root, "0", volume, "/data"), "/data",
				startFileUser(t, containerNamespaces, current, root, "0", volume, "/data"), "/data")
			if version != "0.1.0" { // it finds the watermark in the volume from another container, too
				volume := newVolume(t)
				takeTurns(startContainer(t, current, 1001, volume, "/data"), "/data", startContainer(t, released, 0, volume, "/data"), "/data")
			}
		})
	}
}
