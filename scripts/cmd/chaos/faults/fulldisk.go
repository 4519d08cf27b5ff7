//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// fullDisk is the fault full-disk: the disks of a minority are full, mostly with the leader's, or in every
// third hit those of a majority, and large values fill what log there is room for.
// A minority must not keep the others from serving; who serves nothing
// says so. With room again, all of them go on, and nothing half-written is left.
type fullDisk struct {
	r     *rand.Rand
	n     int
	small []*testbed.Node // on a small tmpfs
	times []fullTime
	wrong []string
	given int // times that there was made room
}

// A fullTime is one hit; from is when the first write had failed and others had had
// time to take over.
type fullTime struct {
	what     string
	minority bool
	from, to int64
}

const (
	// fullBytes has room for the journal and little more.
	fullBytes    = 16<<20 + 24<<20
	moreBytes    = 16 << 20
	fullEntries  = 1000
	largeValue   = 128 << 10
	noSpaceBound = 60 * time.Second
	// fullGrace is how long service may be gone once a node's disk is full.
	fullGrace   = 5 * time.Second
	fullFor     = 6 * time.Second
	tidyBound   = 45 * time.Second
	fillerName  = "filler"
	noSpaceText = "no space left on device"
)

func (a *fullDisk) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.small = testbed.Compacting(c, fullEntries, fullEntries)
	undo = func() error {
		var errs []error
		for _, n := range a.small {
			if err := syscall.Unmount(n.Dir, 0); err != nil && !errors.Is(err, syscall.EINVAL) {
				errs = append(errs, fmt.Errorf("unmount %s: %w", n.Dir, err))
			}
		}
		return errors.Join(errs...)
	}
	for _, n := range a.small {
		if err := os.Mkdir(n.Dir, 0o700); err != nil {
			return undo, err
		}
		options := fmt.Sprintf("size=%d,mode=0700,uid=%d,gid=%[2]d", fullBytes, n.UID)
		if err := syscall.Mount("tmpfs", n.Dir, "tmpfs", 0, options); err != nil {
			return undo, fmt.Errorf("mount a tmpfs: %w", err)
		}
	}
	return undo, nil
}

func (a *fullDisk) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	if a.n%3 == 0 {
		if l, err = c.HandOver(ctx, l); err != nil {
			return nil, err
		}
	}
	victims := a.victims(c, l.Node)
	what := "the disk is full of"
	for i, n := range victims {
		if !n.Claim() {
			releaseAll(victims[:i])
			return nil, testbed.ErrBusy
		}
		what += " " + n.Name
	}
	a.n++
	what += fmt.Sprintf(" (%s led in term %d)", l.Node.Name, l.Term)
	at := c.Recorder.Now()
	said := make(map[*testbed.Node]int64)
	for _, n := range victims {
		n.AllowExit() // it may: what it must not is to go on wrongly
		said[n] = logSize(n)
		err = errors.Join(err, fill(n))
	}
	if err == nil {
		err = a.grow(ctx, c, victims, said)
	}
	if err != nil {
		for _, n := range victims {
			err = errors.Join(err, a.room(n))
		}
		releaseAll(victims)
		return nil, err
	}
	t := fullTime{what: what, minority: len(victims) < testbed.Quorum(len(c.Nodes)), from: c.Recorder.Now() + int64(fullGrace)}
	return &landing{at: at, what: what, hold: fullGrace + fullFor, heal: func(ctx context.Context) (string, error) {
		defer releaseAll(victims)
		t.to = c.Recorder.Now()
		a.times = append(a.times, t)
		ended, roomAt := 0, time.Now()
		for _, n := range victims {
			if !n.Running() {
				ended++
			}
			if err := a.room(n); err != nil {
				return "", err
			}
		}
		for _, n := range victims {
			if err := n.EnsureRunning(ctx); err != nil {
				return "", err
			}
		}
		for _, n := range victims {
			a.tidy(ctx, n, roomAt)
		}
		return fmt.Sprintf("a write to the log failed on each; %d of %d ended themselves", ended, len(victims)), nil
	}}, nil
}

// victims are the nodes of the next hit, with the leader if its disk is a small one.
func (a *fullDisk) victims(c *testbed.Cluster, leader *testbed.Node) []*testbed.Node {
	order := testbed.Shuffled(a.r, a.small)
	if i := slices.Index(order, leader); i > 0 {
		order[0], order[i] = order[i], order[0]
	}
	if a.n%3 == 1 {
		return order[:testbed.Quorum(len(c.Nodes))]
	}
	return order[:len(c.Nodes)/2]
}

// fill leaves no room on a node's disk.
func fill(n *testbed.Node) error {
	f, err := os.OpenFile(filepath.Join(n.Dir, fillerName), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	for zeros := make([]byte, 64<<10); err == nil; {
		_, err = f.Write(zeros)
	}
	if errors.Is(err, syscall.ENOSPC) {
		err = nil
	}
	return errors.Join(err, f.Close())
}

// room makes room: a log that could not be compacted may have taken all that there was.
func (a *fullDisk) room(n *testbed.Node) error {
	a.given++
	size := fmt.Sprintf("size=%d", fullBytes+a.given*moreBytes)
	if err := syscall.Mount("", n.Dir, "", syscall.MS_REMOUNT, size); err != nil {
		return fmt.Errorf("make room for %s: %w", n.Name, err)
	}
	err := os.Remove(filepath.Join(n.Dir, fillerName))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// grow writes large values until each victim has failed to write something, and keeps
// the disks full meanwhile: a snapshot that was given up makes room for another.
func (a *fullDisk) grow(ctx context.Context, c *testbed.Cluster, victims []*testbed.Node, said map[*testbed.Node]int64) error {
	ctx, cancel := context.WithTimeout(ctx, noSpaceBound)
	defer cancel()
	cl, err := c.NewWorker("grower", 0, client.WithAttemptTimeout(4*load.AttemptBound))
	if err != nil {
		return err
	}
	defer cl.Close()
	var written atomic.Int64
	var wg sync.WaitGroup
	wg.Go(func() {
		filling := strings.Repeat("large", largeValue/5)
		token := uint64(0)
		for sent := 0; ctx.Err() == nil; testbed.Sleep(ctx, 20*time.Millisecond) {
			sent++
			bounded, cancel := context.WithTimeout(ctx, load.CallBound)
			var err error
			if token == 0 {
				var g *client.Grant
				if g, err = cl.Grant(bounded, "large", client.Holder("grower"), client.TTL(load.MaxTTL)); err == nil {
					token = g.Token
				}
			} else if _, err = cl.Put(bounded, "large/k0", fmt.Appendf(nil, "%d %d %s", a.n, sent, filling), client.Write{Token: token}); errors.Is(err, client.ErrStale) {
				token = 0
			} else if err == nil {
				written.Add(1)
			}
			cancel()
		}
	})
	defer wg.Wait()
	defer cancel()
	for {
		failed := 0
		for _, n := range victims {
			if strings.Contains(saidSince(n, said[n]), noSpaceText) {
				failed++
			}
			if err := fill(n); err != nil {
				return err
			}
		}
		if failed == len(victims) {
			return nil
		}
		if testbed.Sleep(ctx, 100*time.Millisecond) != nil {
			return fmt.Errorf("%w: after %d large values a write has failed on %d of %d nodes", testbed.ErrMissed, written.Load(), failed, len(victims))
		}
	}
}

// saidSince is what a node has logged since its log had a size.
func saidSince(n *testbed.Node, size int64) string {
	b, err := os.ReadFile(n.Log)
	if err != nil || size > int64(len(b)) {
		return ""
	}
	return string(b[size:])
}

// tidy waits until a node with room again has no half snapshot any more, and has taken
// a new one.
func (a *fullDisk) tidy(ctx context.Context, n *testbed.Node, roomAt time.Time) {
	ctx, cancel := context.WithTimeout(ctx, tidyBound)
	defer cancel()
	half := ""
	for {
		half = "no snapshot since"
		entries, _ := os.ReadDir(filepath.Join(n.Dir, "snapshots"))
		for _, e := range entries {
			info, err := e.Info()
			if err == nil && !strings.HasSuffix(e.Name(), ".tmp") && info.ModTime().After(roomAt) {
				half = ""
			}
		}
		for _, e := range entries {
			if strings.HasSuffix(e.Name(), ".tmp") {
				half = e.Name()
			}
		}
		if half == "" {
			return
		}
		if testbed.Sleep(ctx, 100*time.Millisecond) != nil {
			a.wrong = append(a.wrong, fmt.Sprintf("%s has had room for %s: %s", n.Name, tidyBound, half))
			return
		}
	}
}

func (a *fullDisk) Verdicts(e *judge.Evidence) []*check.Verdict {
	serving := &check.Verdict{Name: "service goes on while the disks of a minority are full"}
	honest := &check.Verdict{Name: "what is not served for want of room is told so"}
	minorities, refused := 0, 0
	for _, t := range a.times {
		acked := 0
		for _, x := range e.History.Exchanges {
			if x.Method == http.MethodGet || x.Start < t.from || x.End > t.to || x.End == 0 {
				continue
			}
			switch {
			case x.Status == http.StatusOK:
				acked++
			case x.Status >= 500:
				refused++
				if x.Status != http.StatusServiceUnavailable && x.Status != http.StatusGatewayTimeout {
					honest.Find("%s: exchange %d was answered %d: %.100s", t.what, x.ID, x.Status, x.Answer)
				}
			}
		}
		if t.minority {
			minorities++
			if acked == 0 {
				serving.Find("%s: in %s after the first %s nothing was acknowledged", t.what, time.Duration(t.to-t.from).Round(time.Millisecond), fullGrace)
			}
		}
	}
	serving.Note = fmt.Sprintf("%d times", minorities)
	honest.Note = fmt.Sprintf("%d answers", refused)
	tidy := &check.Verdict{Name: "with room again there are new snapshots, and no half ones", Findings: a.wrong, Note: fmt.Sprintf("%d times", len(a.times))}
	return []*check.Verdict{serving, honest, tidy}
}
