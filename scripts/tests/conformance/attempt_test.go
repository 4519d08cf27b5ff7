//go:build conformance && linux

package conformance

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
)

// Clients give up an attempt after a second or two. On a machine that stalls for so long, a correct
// client loses leases and reports unknown outcomes. So a case that fails during a stall is run
// again. A wrong client fails again, and one that fails without a stall gets no second run.
const (
	stall = 750 * time.Millisecond
	runs  = 4
)

// stallMeter times renewals of its own, at a cluster that no case harms.
type stallMeter struct {
	began  atomic.Pointer[time.Time] // of the round under way
	stalls atomic.Int64
}

func (s *scene) meterStalls() *stallMeter {
	const pause = 100 * time.Millisecond
	m, name := new(stallMeter), s.name("meter")
	token := s.take(name)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			m.began.Store(&began)
			time.Sleep(pause)
			s.observer.RenewMany(ctx, []client.Renewal{{Name: name, Token: token}})
			if time.Since(began) > stall {
				m.stalls.Add(1)
			}
		}
	})
	s.Cleanup(func() { cancel(); running.Wait() })
	return m
}

// run runs a case, and reports its last attempt to t.
func (m *stallMeter) run(t *testing.T, body func(testing.TB)) {
	t.Helper()
	for i := 1; ; i++ {
		before, a := m.stalls.Load(), &attempt{TB: t}
		a.do(func() { body(a) })
		began := m.began.Load()
		stalled := m.stalls.Load() > before || began != nil && time.Since(*began) > stall
		for _, f := range slices.Backward(a.cleanups) {
			a.do(f)
		}
		switch log := strings.Join(a.log, "\n"); {
		case a.failed && stalled && i < runs:
			t.Logf("the machine stalled, so this does not count: %s", a.log[0])
		case a.failed:
			t.Fatal(log)
		case a.skipped:
			t.Skip(log)
		default:
			return
		}
	}
}

// attempt is one run of a case. It keeps failures to itself. Only the case's goroutine may use it.
type attempt struct {
	testing.TB
	failed, skipped bool
	log             []string
	cleanups        []func()
}

// do calls f in a goroutine of its own, which Fatal and Skip can end.
func (a *attempt) do(f func()) {
	var running sync.WaitGroup
	running.Go(f)
	running.Wait()
}

func (a *attempt) Cleanup(f func()) { a.cleanups = append(a.cleanups, f) }
func (a *attempt) Failed() bool     { return a.failed }
func (a *attempt) Logf(format string, args ...any) {
	a.log = append(a.log, fmt.Sprintf(format, args...))
}
func (a *attempt) Error(args ...any)                 { a.Errorf("%s", fmt.Sprint(args...)) }
func (a *attempt) Fatal(args ...any)                 { a.Error(args...); runtime.Goexit() }
func (a *attempt) Fatalf(format string, args ...any) { a.Errorf(format, args...); runtime.Goexit() }
func (a *attempt) Skip(args ...any) {
	a.skipped = true
	a.Logf("%s", fmt.Sprint(args...))
	runtime.Goexit()
}

func (a *attempt) Errorf(format string, args ...any) {
	var callers []string
	for depth := 1; ; depth++ {
		_, file, line, ok := runtime.Caller(depth)
		if !ok {
			break
		}
		if file = filepath.Base(file); strings.HasSuffix(file, "_test.go") && file != "attempt_test.go" {
			callers = append(callers, fmt.Sprint(file, ":", line))
		}
	}
	a.failed = true
	a.Logf("%s\n\tat %s", fmt.Sprintf(format, args...), strings.Join(callers, " < "))
}
