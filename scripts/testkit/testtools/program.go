package testtools

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// program is a package variable because TestMain has no other way to pass it to tests.
var program func() (string, error)

// Main is the TestMain of a package whose tests call Program. It fails the run
// if the race detector reported a race in any process that the tests started.
func Main(m *testing.M) {
	// A background job or nohup starts with these ignored. Children inherit that, but not a handler.
	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	if err := runTests(m.Run); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

// WaitingMain is Main for a large package whose tests mostly wait for processes. Unless -parallel is given,
// at least eight of them run at once, to keep a plain 'go test' on two cores within its time limit.
func WaitingMain(m *testing.M) {
	parallel := max(8, runtime.GOMAXPROCS(0))
	if err := flag.Set("test.parallel", fmt.Sprint(parallel)); err != nil {
		panic(err)
	}
	Main(m)
}

func runTests(run func() int) error {
	dir, err := os.MkdirTemp("", "fencepost-test")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	program = sync.OnceValues(func() (string, error) { return build(dir) })
	// Reports go to files: a server that is killed has no exit code, and nobody may read its log.
	// Only these files fail the run. Without exitcode=0, even a tolerated race would make its process exit with 66.
	reports := filepath.Join(dir, "race")
	if err := os.Setenv("GORACE", fmt.Sprintf("%s atexit_sleep_ms=0 exitcode=0 log_path=%q", os.Getenv("GORACE"), reports)); err != nil {
		return err
	}
	run() // the testing package exits with its result
	files, err := filepath.Glob(reports + ".*")
	if err != nil {
		return err
	}
	var races []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		races = append(races, unexpectedRaces(string(text))...)
	}
	if len(races) == 0 {
		return nil
	}
	return fmt.Errorf("%d data races in the processes that the tests started:\n%s", len(races), strings.Join(races, ""))
}

// raceCount is the line that the race detector adds to its log when a process exits normally.
var raceCount = regexp.MustCompile(`(?m)^Found \d+ data race\(s\)$`)

// unexpectedRaces returns the reports in a log of the race detector, except Raft's harmless one.
func unexpectedRaces(log string) []string {
	reports := raceCount.ReplaceAllString(log, "")
	var races []string
	for report := range strings.SplitSeq(reports, "==================") {
		harmless := raftWritesPeer.MatchString(report) && raftReadsPeer.MatchString(report)
		if strings.TrimSpace(report) != "" && !harmless {
			races = append(races, report)
		}
	}
	return races
}

// When a member's address changes, hashicorp/raft v1.8.0 replaces its record, which three functions read
// without the lock. updateLastAppended takes the id, which stays the same. The other two only log
// the record (hashicorp/raft#681).
var (
	raftWritesPeer = regexp.MustCompile(`(?i)write at .*\n\s*github.com/hashicorp/raft\.\(\*Raft\)\.startStopReplication\(`)
	raftReadsPeer  = regexp.MustCompile(`(?i)read at .*\n(\s*runtime\..*\n.*\n)*\s*github.com/hashicorp/raft\.(\(\*Raft\)\.)?(updateLastAppended|pipelineSend|handleStaleTerm)\(`)
)

// SkipRaftAddressRace skips a test that changes a member's address in its own process, if the race
// detector would report the race in the library.
func SkipRaftAddressRace(t testing.TB) {
	if Race() {
		t.Skip("hashicorp/raft has a harmless data race when an address changes")
	}
}

// Race reports whether this test binary was built with the race detector.
func Race() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// sourceRoot is the directory of the product's module, also for a test in another module.
func sourceRoot() (string, error) {
	out, err := exec.Command("go", "list", "-find", "-f", "{{.Module.Dir}}", "fencepost/scripts/testkit/testtools").Output()
	if err != nil {
		return "", fmt.Errorf("finding the sources with go list: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}

func build(dir string) (string, error) {
	root, err := sourceRoot()
	if err != nil {
		return "", err
	}
	const mainPackage = "fencepost/cmd/fencepost"
	if err := dependOnSources(root, mainPackage); err != nil {
		return "", err
	}
	path := filepath.Join(dir, "fencepost")
	// Unlike 'go build', 'go run' caches the linked program, so the packages share it. This runs cp on it.
	cmd := exec.Command("go", "run", fmt.Sprint("-race=", Race()), "-exec", "cp", mainPackage, path)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building fencepost: %w\n%s", err, out)
	}
	return path, nil
}

// Program returns the path of the fencepost binary. It is built once for all tests of a package,
// with the race detector if they have it. Each call returns a new hard link, so a test
// can recognize its own processes by their path.
func Program(t testing.TB) string {
	t.Helper()
	built := SharedProgram(t)
	dir, err := os.MkdirTemp(filepath.Dir(built), "bin")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "fencepost")
	if err := os.Link(built, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// SharedProgram is like Program, but returns the same path for all tests.
func SharedProgram(t testing.TB) string {
	t.Helper()
	if program == nil {
		t.Fatal("this package needs: func TestMain(m *testing.M) { testtools.Main(m) }")
	}
	built, err := program()
	if err != nil {
		t.Fatal(err)
	}
	return built
}
