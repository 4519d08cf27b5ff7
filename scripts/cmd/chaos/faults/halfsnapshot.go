//go:build linux

package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
)

// halfSnapshot is the fault kill-mid-snapshot: a node was away for so long that the leader has to send it a
// snapshot, and when half of that is there, the leader is killed. The state is so large
// that sockets cannot hold what is left.
type halfSnapshot struct {
	r          *rand.Rand
	written    int
	compacting []*testbed.Node // those that send snapshots
	claimed    []*testbed.Node // the follower, and the leader from its kill on
}

const (
	halfEntries  = 1000
	halfTrailing = 1000
	// ballastKeys are of as many bytes as a value may have.
	ballastKeys  = 80
	ballastBytes = 256 << 10
	mostBytes    = 2 << 20 // that have come, at which the leader is killed
	awayBound    = 90 * time.Second
	sentBound    = 20 * time.Second
	atMostBehind = 100 // of what a follower has, so many entries it may not have applied
	brokenBound  = 10 * time.Second
	stagings     = 5
)

func (a *halfSnapshot) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.compacting = testbed.Compacting(c, halfEntries, halfTrailing)
	// Two nodes that write large snapshots, on a machine that may be slow, must stay
	// leader and follower for as long as it takes.
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags, "--heartbeat-timeout", "2s", "--election-timeout", "2s", "--leader-lease", "2s")
	}
	return nil, nil
}

// writer is a client with a lease, that writes values of a size.
func (a *halfSnapshot) writer(ctx context.Context, c *testbed.Cluster) (write func(key string, size int) error, end func() error, err error) {
	cl, err := c.NewWorker("ballast", 0, client.WithAttemptTimeout(5*time.Second))
	if err != nil {
		return nil, nil, err
	}
	l, err := cl.Grant(ctx, "ballast", client.Holder("ballast"), client.TTL(load.MinTTL), client.Wait(load.CallBound))
	if err != nil {
		return nil, nil, errors.Join(err, cl.Close())
	}
	return func(key string, size int) error {
		a.written++
		value := bytes.Repeat(fmt.Appendf(nil, "ballast %7d\n", a.written), size/16)
		_, err := cl.Put(ctx, "ballast/"+key, value, client.Write{Token: l.Token})
		return err
	}, cl.Close, nil
}

// load makes the state large.
func (a *halfSnapshot) load(ctx context.Context, c *testbed.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, awayBound)
	defer cancel()
	write, end, err := a.writer(ctx, c)
	if err != nil {
		return err
	}
	keys := ballastKeys
	if c.Distance > 0 {
		keys *= 2 // the relay between distant nodes can hold another 16 MiB of the snapshot
	}
	for err == nil && a.written < keys {
		err = write(fmt.Sprintf("k%03d", a.written), ballastBytes)
	}
	return errors.Join(err, end())
}

func (a *halfSnapshot) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	if err := a.load(ctx, c); err != nil {
		return nil, err
	}
	at := c.Recorder.Now()
	for range stagings {
		l, err := c.Leader(ctx, 0)
		if err == nil {
			l, err = c.HandOver(ctx, l)
		}
		if err != nil {
			return nil, err
		}
		leader, follower := l.Node, a.compacting[0]
		if leader == follower {
			follower = a.compacting[1]
		}
		if !follower.Claim() {
			return nil, testbed.ErrBusy
		}
		a.claimed = []*testbed.Node{follower}
		got, err := a.stage(ctx, c, leader, follower)
		if err == nil {
			return &landing{
				at: at, what: fmt.Sprintf("%s is killed when %s has %d bytes of its snapshot", leader.Name, follower.Name, got),
				hold: testbed.Between(a.r, 0, 3*time.Second),
				heal: func(ctx context.Context) (string, error) {
					defer releaseAll(a.claimed)
					return "it did not get the whole", errors.Join(leader.EnsureRunning(ctx), follower.EnsureRunning(ctx), noHalf(ctx, follower))
				},
			}, nil
		}
		again := errors.Join(leader.EnsureRunning(ctx), follower.EnsureRunning(ctx))
		releaseAll(a.claimed)
		if again != nil || !errors.Is(err, testbed.ErrBusy) {
			return nil, errors.Join(err, again)
		}
	}
	return nil, fmt.Errorf("%w: in %d attempts another led, or was too quick", testbed.ErrMissed, stagings)
}

// stage takes the follower away until the leader's log no longer has what it lacks,
// lets it come back, stops it when a snapshot begins to come, and kills the leader.
// ErrBusy: another led meanwhile, or all of the snapshot was on its way.
func (a *halfSnapshot) stage(ctx context.Context, c *testbed.Cluster, leader, follower *testbed.Node) (got int64, err error) {
	if testbed.Status(ctx, follower) == nil {
		return 0, testbed.ErrBusy
	}
	if err := follower.Kill(); err != nil {
		return 0, err
	}
	if err := a.forget(ctx, c, leader); err != nil {
		return 0, err
	}
	said, before := logSize(follower), halves(follower)
	if err := follower.Start(); err != nil {
		return 0, err
	}
	half, part := "", 1+a.r.Int64N(mostBytes)
	for end := time.Now().Add(sentBound); half == ""; time.Sleep(time.Millisecond) {
		for _, path := range halves(follower) {
			if info, err := os.Stat(filepath.Join(path, "state.bin")); err == nil && info.Size() >= part && !slices.Contains(before, path) {
				half = path
			}
		}
		if half == "" && time.Now().After(end) {
			return 0, testbed.ErrBusy
		}
	}
	if strings.Contains(saidSince(follower, said), "starting snapshot up to") {
		return 0, testbed.ErrBusy // it is its own
	}
	if !leader.Claim() {
		return 0, testbed.ErrBusy
	}
	a.claimed = append(a.claimed, leader)
	err = errors.Join(follower.Signal(syscall.SIGSTOP), leader.Kill())
	if info, errGone := os.Stat(filepath.Join(half, "state.bin")); errGone == nil {
		got = info.Size()
	}
	if err := errors.Join(err, follower.Signal(syscall.SIGCONT)); err != nil {
		return 0, err
	}
	for end := time.Now().Add(brokenBound); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		for _, words := range []string{"failed to copy snapshot", "failed to receive whole snapshot"} {
			if strings.Contains(saidSince(follower, said), words) {
				return got, nil
			}
		}
	}
	return 0, testbed.ErrBusy
}

// forget writes until the log of a leader no longer has the entries that a follower has now.
func (a *halfSnapshot) forget(ctx context.Context, c *testbed.Cluster, leader *testbed.Node) error {
	ctx, cancel := context.WithTimeout(ctx, awayBound)
	defer cancel()
	write, end, err := a.writer(ctx, c)
	if err != nil {
		return err
	}
	said := logSize(leader)
	for err == nil && !hasForgotten(saidSince(leader, said)) {
		if now := testbed.Status(ctx, leader); now != nil && now.Leader != leader.Name {
			err = testbed.ErrBusy
			break
		}
		err = write("small", 16)
	}
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%s did not remove the follower's entries within %s", leader.Name, awayBound)
	}
	return errors.Join(err, end())
}

// hasForgotten reports whether a leader has removed all entries that existed before it logged said. Raft logs its own
// indexes, which differ from the public ones in a status. So the measure is the first snapshot that it has begun since.
func hasForgotten(said string) bool {
	first := regexp.MustCompile(`starting snapshot up to: index=(\d+)`).FindStringSubmatch(said)
	if first == nil {
		return false
	}
	index, _ := strconv.ParseUint(first[1], 10, 64)
	return beginsAt(said) > index+atMostBehind
}

// beginsAt is where the log of a node began when it last compacted it.
func beginsAt(said string) (index uint64) {
	for _, m := range regexp.MustCompile(`compacting logs: from=(\d+)`).FindAllStringSubmatch(said, -1) {
		index, _ = strconv.ParseUint(m[1], 10, 64)
	}
	return index
}

// halves are the unfinished snapshots of a node.
func halves(n *testbed.Node) []string {
	paths, _ := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*.tmp")) // a bad pattern is its only error
	return paths
}

// noHalf waits until a node has no unfinished snapshot; its own may be under way.
func noHalf(ctx context.Context, n *testbed.Node) error {
	ctx, cancel := context.WithTimeout(ctx, tidyBound)
	defer cancel()
	for {
		left := halves(n)
		if len(left) == 0 {
			return nil
		}
		if testbed.Sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%s keeps an unfinished snapshot: %s", n.Name, left[0])
		}
	}
}
