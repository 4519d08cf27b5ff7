//go:build conformance && linux

package conformance

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/scripts/testkit/poll"
)

var (
	leasesFlag = flag.Int("leases", 0, "run TestQuarterCore with this many leases")
	holdFlag   = flag.Duration("hold", time.Minute, "how long TestQuarterCore keeps the leases")
)

// An adapter may use its quota of processor time in each period.
const period, quota = 100 * time.Millisecond, 25 * time.Millisecond

// highestWeight is the limit of a control group's cpu.shares.
const highestWeight = 1 << 18

// TestQuarterCore is a benchmark, and needs a quiet machine. Each client gets a quarter of a core
// to acquire leases with the default TTL, and to keep them.
func TestQuarterCore(t *testing.T) {
	if *leasesFlag == 0 {
		t.Skip("a benchmark: give -leases")
	}
	for _, subject := range subjects() {
		t.Run(subject.name, func(t *testing.T) {
			s := newScene(t, subject.prepare(t), nil)
			s.ownCluster()
			a := s.connect(fields{"endpoints": s.cluster.Endpoints()})
			if err := s.limitByControlGroup(a); err != nil {
				fmt.Printf("%s is limited by signals, for lack of a control group: %v\n", subject.name, err)
				s.limitBySignals(a)
			}
			leases := s.acquireMany(a, *leasesFlag)

			began, usedBefore := time.Now(), s.processorTime(a)
			time.Sleep(*holdFlag)
			share := float64(s.processorTime(a)-usedBefore) / float64(time.Since(began))

			kept := 0
			for name, lease := range leases {
				if status := s.lease(name); status.Held && !lease.ended() && status.Token == lease.token() {
					kept++
				}
			}
			fmt.Printf("%s kept %d of %d leases for %s, and used %.1f%% of a core\n", subject.name, kept, len(leases), *holdFlag, 100*share)
			equal(s, "the leases that were kept", kept, len(leases))
		})
	}
}

// acquireMany asks for a few leases at a time, and returns the calls by name.
func (s *scene) acquireMany(a *adapter, count int) map[string]*call {
	const atOnce, defaultTTL = 50, 10 * time.Second
	leases := map[string]*call{}
	for len(leases) < count {
		var wave []*call
		for range min(atOnce, count-len(leases)) {
			name := s.name(fmt.Sprint("job", len(leases)))
			leases[name] = a.ask(name, defaultTTL, 0)
			wave = append(wave, leases[name])
		}
		poll.Eventually(s, "the acquires are answered", func() bool {
			for len(wave) > 0 && len(wave[0].received()) > 0 {
				wave = wave[1:]
			}
			return len(wave) == 0
		})
	}
	return leases
}

// limitByControlGroup moves the adapter into a new group below ours. It needs root, and the kernel's
// first version of control groups.
func (s *scene) limitByControlGroup(a *adapter) error {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	own := regexp.MustCompile(`(?m)^\d+:(?:\w+,)*cpu(?:,\w+)*:(.*)$`).FindSubmatch(groups)
	if own == nil {
		return errors.New("no hierarchy has the controller cpu")
	}
	parent := filepath.Join("/sys/fs/cgroup/cpu", string(own[1]))
	group := filepath.Join(parent, fmt.Sprint("fencepost-quarter-", a.pid))
	if err := os.Mkdir(group, 0o755); err != nil {
		return err
	}
	set := func(dir, file string, value int64) error {
		return os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, value), 0o644)
	}
	s.Cleanup(func() {
		set(parent, "cgroup.procs", int64(a.pid)) // fails if the adapter has exited
		s.must(os.Remove(group))
	})
	return errors.Join(
		set(group, "cpu.cfs_period_us", period.Microseconds()),
		set(group, "cpu.cfs_quota_us", quota.Microseconds()),
		set(group, "cpu.shares", highestWeight), // or other programs could leave it less than its quota
		set(group, "cgroup.procs", int64(a.pid)),
	)
}

// limitBySignals stops the adapter whenever it has used its quota of a period.
func (s *scene) limitBySignals(a *adapter) {
	const tick = 2 * time.Millisecond
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.Cleanup(func() { cancel(); running.Wait() })
	allowed := s.processorTime(a)
	running.Go(func() {
		for ctx.Err() == nil {
			end := time.Now().Add(period)
			allowed = min(allowed, s.processorTime(a)) + quota // an overrun is paid back, and nothing is saved up
			for time.Now().Before(end) {
				if s.processorTime(a) < allowed {
					syscall.Kill(-a.pid, syscall.SIGCONT)
					time.Sleep(tick)
					continue
				}
				syscall.Kill(-a.pid, syscall.SIGSTOP)
				time.Sleep(time.Until(end))
			}
		}
	})
}

// processorTime is that of all threads of the adapter's first process.
func (s *scene) processorTime(a *adapter) time.Duration {
	clock := ^int32(a.pid)<<3 | 2 // as clock_getcpuclockid(3) makes it
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		s.Errorf("reading the adapter's processor time: %v", err)
	}
	return time.Duration(used.Nano())
}
