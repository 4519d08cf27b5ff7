//go:build conformance && linux

package conformance

import (
	"fmt"
	"io"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
)

// runs is how often a case runs at most.
const runs = 4

// runCase runs a case, and reports its last attempt to t.
//
// On a machine that stalls, a correct client loses leases and reports unknown outcomes. So a case is
// repeated if the machine stalled and all its failures are a [timingFailure]. Every other failure is
// final, such as two holders, a doubled write or a leaked lease: a repeat could hide a rare bug.
// A check that is final must therefore hold under any stall.
func runCase(t testing.TB, meter stallWatcher, repeats io.Writer, body func(testing.TB)) {
	t.Helper()
	for run := 1; ; run++ {
		hasStalled := meter.watch()
		a := &attempt{TB: t}
		a.do(func() { body(a) })
		stalled := hasStalled()
		a.cleanUp()

		log := strings.Join(a.log, "\n")
		switch {
		case a.failure != "" && !a.final && stalled && run < runs:
			printRepeat(repeats, t, "the machine stalled: "+a.failure)
		case a.failure != "":
			t.Fatal(log)
		case a.skipped:
			t.Skip(log)
		default:
			return
		}
	}
}

// printRepeat doesn't use the test's log, which only a failure or -v would show.
func printRepeat(w io.Writer, t testing.TB, why string) {
	fmt.Fprintf(w, "REPEAT %s: %s\n", t.Name(), why)
}

// A timingFailure is the message of a failure that a stall can explain.
type timingFailure string

// timedTB turns the failures of a test into timing failures.
type timedTB struct{ testing.TB }

func (t timedTB) Errorf(format string, args ...any) {
	t.Error(timingFailure(fmt.Sprintf(format, args...)))
}

func (t timedTB) Fatalf(format string, args ...any) {
	t.Fatal(timingFailure(fmt.Sprintf(format, args...)))
}

// attempt is one run of a case. It keeps failures to itself.
type attempt struct {
	testing.TB

	mu       sync.Mutex // guards what follows
	failure  string     // the first
	final    bool       // a failure was no timingFailure
	skipped  bool
	log      []string
	cleanups []func()
}

// do calls f in a goroutine of its own, which Fatal and Skip can end.
func (a *attempt) do(f func()) {
	var running sync.WaitGroup
	running.Go(f)
	running.Wait()
}

func (a *attempt) cleanUp() {
	a.mu.Lock()
	cleanups := a.cleanups
	a.mu.Unlock()
	for _, f := range slices.Backward(cleanups) {
		a.do(f)
	}
}

func (a *attempt) Cleanup(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cleanups = append(a.cleanups, f)
}

func (a *attempt) Failed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failure != ""
}

func (a *attempt) Log(args ...any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.log = append(a.log, fmt.Sprint(args...))
}

func (a *attempt) Error(args ...any) {
	timing := false
	if len(args) == 1 {
		_, timing = args[0].(timingFailure)
	}
	message := fmt.Sprint(args...) + "\n\tat " + callers()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.log = append(a.log, message)
	a.final = a.final || !timing
	if a.failure == "" {
		a.failure = message
	}
}

func (a *attempt) Fatal(args ...any) {
	a.Error(args...)
	runtime.Goexit()
}

func (a *attempt) Skip(args ...any) {
	a.Log(args...)
	a.mu.Lock()
	a.skipped = true
	a.mu.Unlock()
	runtime.Goexit()
}

func (a *attempt) Logf(format string, args ...any)   { a.Log(fmt.Sprintf(format, args...)) }
func (a *attempt) Errorf(format string, args ...any) { a.Error(fmt.Sprintf(format, args...)) }
func (a *attempt) Fatalf(format string, args ...any) { a.Fatal(fmt.Sprintf(format, args...)) }
func (a *attempt) Skipf(format string, args ...any)  { a.Skip(fmt.Sprintf(format, args...)) }
func (a *attempt) Fail()                             { a.Error("failed") }
func (a *attempt) FailNow()                          { a.Fatal("failed") }
func (a *attempt) SkipNow()                          { a.Skip("skipped") }

// callers lists the lines of the case that led to a failure.
func callers() string {
	var lines []string
	for depth := 1; ; depth++ {
		_, path, line, ok := runtime.Caller(depth)
		if !ok {
			return strings.Join(lines, " < ")
		}
		file := filepath.Base(path)
		if strings.HasSuffix(file, "_test.go") && file != "attempt_test.go" {
			lines = append(lines, fmt.Sprint(file, ":", line))
		}
	}
}
