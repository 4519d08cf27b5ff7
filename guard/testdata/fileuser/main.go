// Fileuser is a user's program that guards files. It builds with every release,
// but 0.1.0 has no guard.ReadFile, and needs the build tag noread.
//
//	fileuser                              runs as it is
//	fileuser ROOT UID [SOURCE TARGET]...  first becomes a container with these mounts and umask 077
//
// It reads commands, and answers each with a line:
//
//	hold PATH TOKEN   waits for its turn
//	try PATH TOKEN    is hold, but answers "waits" after a moment
//	write PATH TOKEN
//	read PATH TOKEN
//	put DIR TOKEN     sends a request to guard.Files
//	release
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"fencepost/guard"
)

func main() {
	if len(os.Args) > 1 {
		uid, err := strconv.Atoi(os.Args[2])
		must(err)
		becomeContainer(os.Args[1], uid, os.Args[3:])
	}
	release := func() {}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var command, path string
		token := guard.Token{Lease: "deploy"}
		fmt.Sscan(in.Text(), &command, &path, &token.Number)
		var err error
		switch command {
		case "hold":
			release, err = guard.Hold(context.Background(), path, token)
		case "try":
			ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
			release, err = guard.Hold(ctx, path, token)
			cancel()
		case "write":
			err = guard.WriteFile(context.Background(), path, []byte(token.String()), 0o644, token)
		case "read":
			err = read(path, token)
		case "put":
			err = put(path, token)
		case "release":
			release()
		}
		fmt.Println(answer(err))
	}
}

func answer(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, guard.ErrStale):
		return "stale"
	case errors.Is(err, context.DeadlineExceeded):
		return "waits"
	}
	return err.Error()
}

func put(dir string, token guard.Token) error {
	r := httptest.NewRequest(http.MethodPut, "/", nil)
	r.Header.Set("Fencing-Lease", token.Lease)
	r.Header.Set("Fencing-Token", fmt.Sprint(token.Number))
	w := httptest.NewRecorder()
	guard.Files(dir, func(*http.Request) string { return "r" }, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
	switch w.Code {
	case http.StatusOK:
		return nil
	case http.StatusPreconditionFailed:
		return guard.ErrStale
	}
	return fmt.Errorf("status %d", w.Code)
}

// becomeContainer needs new mount and PID namespaces.
func becomeContainer(root string, uid int, mounts []string) {
	if os.Getpid() != 1 {
		log.Fatal("the process has no namespaces of its own")
	}
	syscall.Umask(0o022)
	must(syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))
	must(os.MkdirAll(root+"/proc", 0o755))
	must(syscall.Mount("proc", root+"/proc", "proc", 0, ""))
	for ; len(mounts) > 0; mounts = mounts[2:] {
		source, target := mounts[0], filepath.Join(root, mounts[1])
		info, err := os.Stat(source)
		must(err)
		if info.IsDir() {
			must(os.MkdirAll(target, 0o755))
		} else {
			must(os.WriteFile(target, nil, 0o644))
		}
		must(syscall.Mount(source, target, "", syscall.MS_BIND, ""))
	}
	must(syscall.Chroot(root))
	must(os.Chdir("/"))
	must(syscall.Setgroups(nil))
	must(syscall.Setgid(uid))
	must(syscall.Setuid(uid))
	syscall.Umask(0o077)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
