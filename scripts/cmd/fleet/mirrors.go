package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/poll"
)

// The mirrored prefix has 1 MiB of values, and a marker that shows whether a mirror has the newest state.
const (
	mirroredPrefix     = "mirrored/"
	mirroredKeys       = 1024
	mirroredValueBytes = 1024
	markerKey          = mirroredPrefix + "marker"
)

// mirrorsAtOnce is how many mirrors start together.
const mirrorsAtOnce = 8

// An audience is the clients that mirror the prefix. They run in this process, because a worker must also build with
// clients that have no mirrors.
type audience struct {
	bearerToken string
	writer      client.Write
	stop        context.CancelFunc
	running     sync.WaitGroup

	mu        sync.Mutex     // guards what follows
	markers   map[int]uint64 // the marker's version, for each mirror that has a current and complete view
	cutOff    map[int]bool   // the mirrors that have lost their connection since awaitMirrors last returned
	recovered time.Time      // when a mirror has last become current
	failure   error          // why a mirror has ended
}

// startMirrors fills the prefix, and starts all mirrors at the leader, so that they lose their node together.
func (f *fleet) startMirrors(ctx context.Context) error {
	a := &f.audience
	grant, err := f.admin.Grant(ctx, "mirror-writer", client.TTL(time.Hour))
	if err != nil {
		return err
	}
	a.writer = client.Write{Token: grant.Token}
	value := make([]byte, mirroredValueBytes)
	for i := range mirroredKeys {
		rand.Read(value)
		if _, err := f.admin.Put(ctx, fmt.Sprint(mirroredPrefix, i), value, a.writer); err != nil {
			return err
		}
	}
	if _, err := f.admin.Put(ctx, markerKey, nil, a.writer); err != nil {
		return err
	}
	leader, _, err := f.cluster.WaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	leaderFirst := slices.Concat([]string{leader.URL()}, f.cluster.URLs())
	mirroring, stop := context.WithCancel(context.WithoutCancel(ctx))
	a.stop = stop
	a.markers = map[int]uint64{}
	a.cutOff = map[int]bool{}
	for i := range f.mirrors {
		c, err := client.New(leaderFirst, client.WithTLSFiles(f.cluster.CAFile, "", ""),
			client.WithBearerToken(a.bearerToken), client.WithLogger(slog.New(slog.DiscardHandler)))
		if err != nil {
			return err
		}
		a.running.Go(func() { a.follow(mirroring, c, i) })
		if err := a.awaitCurrent(ctx, i+1-mirrorsAtOnce, 0); err != nil {
			return err
		}
	}
	_, _, err = f.awaitMirrors(ctx)
	return err
}

// follow records each view of one mirror, until ctx ends.
func (a *audience) follow(ctx context.Context, c *client.Client, number int) {
	defer c.Close()
	for view, err := range c.Mirror(ctx, mirroredPrefix) {
		a.mu.Lock()
		switch {
		case err != nil:
			a.failure = err
		case !view.Current:
			a.cutOff[number] = true
			delete(a.markers, number)
		case len(view.Keys) != mirroredKeys+1:
			a.failure = fmt.Errorf("a view has %d keys, and the prefix has %d", len(view.Keys), mirroredKeys+1)
		default:
			if a.markers[number] == 0 {
				a.recovered = time.Now()
			}
			a.markers[number] = view.Keys[markerKey].Version
		}
		a.mu.Unlock()
	}
}

// awaitMirrors changes the marker, and waits until all mirrors have that change. It returns how many were cut off since
// the last call, and when the last of them was current again.
func (f *fleet) awaitMirrors(ctx context.Context) (cutOff int, recovered time.Time, err error) {
	a := &f.audience
	marker, err := f.admin.Put(ctx, markerKey, nil, a.writer)
	if err != nil {
		return 0, recovered, err
	}
	if err := a.awaitCurrent(ctx, f.mirrors, marker.Version); err != nil {
		return 0, recovered, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	cutOff = len(a.cutOff)
	clear(a.cutOff)
	return cutOff, a.recovered, nil
}

// awaitCurrent waits until count mirrors are current, and have at least this version of the marker.
func (a *audience) awaitCurrent(ctx context.Context, count int, version uint64) error {
	var current int
	var failure error
	timedOut := poll.Until(ctx, startTimeout, func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		current = 0
		for _, has := range a.markers {
			if has >= version {
				current++
			}
		}
		failure = a.failure
		return current >= count || failure != nil
	})
	if timedOut != nil {
		return fmt.Errorf("only %d of %d mirrors are current: %w", current, count, timedOut)
	}
	return failure
}

func (a *audience) close() {
	if a.stop != nil {
		a.stop()
	}
	a.running.Wait()
}
