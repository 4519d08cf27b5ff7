//go:build linux

package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/check"
)

// The busy client is the Go client as programs use it: goroutines share it, and it opens its own streams.
// The judges see what it sends and gets. Here is checked what it makes of that for each caller.
const (
	busyClient     = "busy"
	busyGoroutines = 4
	busyPause      = 150 * time.Millisecond // between rounds, which begin together
)

func (l *Load) startBusyClient(ctx context.Context) error {
	tap, err := l.c.NewTap(busyClient)
	if err != nil {
		return err
	}
	cl, err := l.c.Worker.NewDefaultClient(tap.URLs, client.WithAttemptTimeout(AttemptBound))
	if err != nil {
		tap.Close()
		return err
	}
	l.done.Go(func() {
		defer tap.Close()
		defer cl.Close()
		for round := 0; l.sleep(ctx, busyPause) == nil; round++ {
			var all sync.WaitGroup
			for i := range busyGoroutines {
				all.Go(func() {
					if wrong := busyRound(cl, fmt.Sprint("busy-", i), round); wrong != "" {
						l.mu.Lock()
						defer l.mu.Unlock()
						l.wrong = append(l.wrong, wrong)
					}
				})
			}
			all.Wait()
		}
	})
	return nil
}

// busyRound works under a lease that nobody else uses, and returns what can't be right. Any other error ends
// the round: faults cause them.
func busyRound(cl *client.Client, name string, round int) (wrong string) {
	ctx, cancel := context.WithTimeout(context.Background(), CallBound)
	defer cancel()
	g, err := cl.Grant(ctx, name, client.Holder(name), client.TTL(MaxTTL))
	if err != nil {
		return ""
	}
	defer cl.Release(ctx, name, g.Token)
	if g.Name != name {
		return fmt.Sprintf("asked for %s, and got %+v", name, g.Acquired)
	}
	key, value, write := name+"/k", fmt.Sprint(name, "-", round), client.Write{Token: g.Token}
	put, err := cl.Put(ctx, key, []byte(value), write)
	if err != nil {
		return ""
	}
	got, err := cl.Get(ctx, key)
	if err != nil {
		return ""
	}
	again, err := cl.Put(ctx, key, []byte(value+"-again"), write.If(put.Version))
	switch {
	case errors.Is(err, client.ErrMismatch):
		return fmt.Sprintf("%s changed after version %d, so a write was applied twice: %v", key, put.Version, err)
	case err != nil: // a restore may have changed what was read
	case put.Key != key || again.Key != key || again.Version <= put.Version || got.Version != put.Version || string(got.Value) != value:
		return fmt.Sprintf("wrote %q to %s as %+v, read %+v, and wrote again as %+v", value, key, put, got, again)
	}
	return ""
}

// Verdicts are about streams. Call it after Stop.
func (l *Load) Verdicts(h *check.History) []*check.Verdict {
	streamed := 0
	for _, x := range h.Exchanges {
		if x.Client == busyClient && x.Streamed() {
			streamed++
		}
	}
	ways, own := check.WaysIn(h), &check.Verdict{Name: "the Go client gives each caller its own result", Findings: l.wrong}
	own.Count("%d operations on its own streams", streamed)
	ways.DemandEvidence()
	own.DemandEvidence()
	return []*check.Verdict{ways, own}
}
