//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os/exec"
	"syscall"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// hungDisk is the fault hung-disk: the leader's disk hangs, really: its file system is frozen, and no
// signal ends a thread that writes to it. The node must close what it listens on,
// and another must lead. The cluster's clock stands still meanwhile, so none of those
// who renew (load.Keepers) may lose a lease, though some have a TTL shorter than that.
type hungDisk struct {
	r     *rand.Rand
	disks testbed.DiskSet
	hangs takeovers
	load.Keepers
}

func (a *hungDisk) Prepare(ctx context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.disks, undo, err = testbed.LayDisks(ctx, c)
	return undo, errors.Join(err, testbed.Need("fsfreeze", "util-linux"))
}

func (a *hungDisk) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	if err := a.Keep(ctx, c); err != nil {
		return nil, err
	}
	l, err := c.ClaimLeader(ctx)
	if err != nil {
		return nil, err
	}
	at, began := c.Recorder.Now(), time.Now()
	l.Node.AllowExit()
	thaw, err := freeze(ctx, a.disks[l.Node])
	if err != nil {
		l.Node.Release()
		return nil, err
	}
	what := fmt.Sprintf("the disk of %s hangs, which led in term %d", l.Node.Name, l.Term)
	extra := testbed.Between(a.r, time.Second, 4*time.Second)
	return &landing{at: at, what: what, hold: time.Second, heal: func(ctx context.Context) (evidence string, err error) {
		defer l.Node.Release()
		a.hangs.watch(ctx, c, l, l.Node, began)
		evidence = "its process had gone before the thaw"
		if l.Node.Running() {
			evidence = "its process was there until the thaw, and deaf"
		}
		err = errors.Join(testbed.Sleep(ctx, extra), thaw())
		if err == nil {
			err = a.hangs.over(l.Node)
		}
		if err != nil {
			return "", err
		}
		return evidence, l.Node.EnsureRunning(ctx)
	}}, nil
}

func (a *hungDisk) Verdicts(*judge.Evidence) []*check.Verdict {
	return []*check.Verdict{a.hangs.verdict(), a.Keepers.Verdict()}
}

// freeze makes every write to a disk wait for the thaw. Who thaws is a process of its
// own, which also does it when we end: a frozen file system would outlive us.
func freeze(ctx context.Context, d *testbed.Disk) (thaw func() error, err error) {
	guard := exec.Command("sh", "-c", `read -r line; exec fsfreeze --unfreeze "$1"`, "sh", d.Node.Dir)
	guard.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // a signal to all of us is none to it
	var pipe io.WriteCloser
	if pipe, err = guard.StdinPipe(); err != nil {
		return nil, err
	}
	if err := guard.Start(); err != nil {
		return nil, err
	}
	thaw = func() error {
		if err := errors.Join(pipe.Close(), guard.Wait()); err != nil {
			return fmt.Errorf("thaw the disk of %s: %w", d.Node.Name, err)
		}
		return nil
	}
	if err := testbed.RunCommand(ctx, "fsfreeze", "--freeze", d.Node.Dir); err != nil {
		thaw() // perhaps it had been done
		return nil, err
	}
	return thaw, nil
}

// deaf waits until nothing listens on a node's ports; otherwise it says what does.
func deaf(ctx context.Context, n *testbed.Node, until time.Time) (wrong string) {
	for _, addr := range []string{n.HTTP, n.Raft} {
		for {
			c, err := net.DialTimeout("tcp", addr, testbed.AskBound)
			if errors.Is(err, syscall.ECONNREFUSED) {
				break
			}
			if err == nil {
				c.Close()
			}
			if time.Now().After(until) || testbed.Sleep(ctx, 50*time.Millisecond) != nil {
				return fmt.Sprintf("%s still listens on %s, though its disk has hung for %s", n.Name, addr, testbed.WatchdogBound)
			}
		}
	}
	return ""
}
