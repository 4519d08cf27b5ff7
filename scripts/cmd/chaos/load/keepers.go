//go:build linux

package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// Keepers hold leases all the time and renew them: one with a TTL that is shorter than
// the watchdog's bound, so that it lives through a hung disk only because the
// cluster's clock stands still; and, through the client's Lease, one whose holder may
// believe in it all the time.
type Keepers struct {
	started bool
	end     context.CancelFunc
	wg      sync.WaitGroup

	mu      sync.Mutex // guards what follows
	lost    []string
	renewed int
}

const (
	shortTTL   = 4 * time.Second
	longTTL    = testbed.TakeoverBound + 30*time.Second
	renewEvery = 300 * time.Millisecond
)

// Keep starts them, once.
func (k *Keepers) Keep(ctx context.Context, c *testbed.Cluster) error {
	if k.started {
		return nil
	}
	cl, err := c.NewWorker("keepers", 0, client.WithAttemptTimeout(AttemptBound))
	if err != nil {
		return err
	}
	running, end := context.WithCancel(context.Background())
	bounded, cancel := context.WithTimeout(ctx, CallBound)
	defer cancel()
	short, err := cl.Grant(bounded, "kept-short", client.Holder("keeper"), client.TTL(shortTTL))
	if err != nil {
		end()
		return errors.Join(err, cl.Close())
	}
	long, err := cl.Acquire(bounded, "kept-long", client.Holder("keeper"), client.TTL(longTTL))
	if err != nil {
		end()
		return errors.Join(err, cl.Close())
	}
	k.started, k.end = true, end
	var both sync.WaitGroup
	both.Go(func() { k.renew(running, cl, short.Token) })
	both.Go(func() { k.believe(running, long) })
	k.wg.Go(func() {
		both.Wait()
		cl.Close()
	})
	return nil
}

// renew renews for as long as it takes to be answered: when there is a leader again.
func (k *Keepers) renew(ctx context.Context, cl *client.Client, token uint64) {
	for ; ctx.Err() == nil; testbed.Sleep(ctx, renewEvery) {
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), testbed.TakeoverBound)
		_, err := cl.Renew(bounded, "kept-short", token, 0)
		cancel()
		k.mu.Lock()
		if err == nil {
			k.renewed++
		} else {
			k.lost = append(k.lost, fmt.Sprintf("of %s, renewed every %s: %v", shortTTL, renewEvery, err))
		}
		k.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (k *Keepers) believe(ctx context.Context, l *client.Lease) {
	select {
	case <-ctx.Done():
		bounded, cancel := context.WithTimeout(context.Background(), CallBound)
		defer cancel()
		if err := l.Release(bounded); err != nil && !errors.Is(err, client.ErrUnknown) {
			k.note(fmt.Sprintf("of %s, when it was released: %v", longTTL, err))
		}
	case <-l.Lost():
		k.note(fmt.Sprintf("of %s: %v", longTTL, l.Err()))
	}
}

func (k *Keepers) note(lost string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lost = append(k.lost, lost)
}

// Finish ends them; what they did is in the recorder's history.
func (k *Keepers) Finish(*testbed.Cluster) (*check.History, error) {
	if k.started {
		k.end()
		k.wg.Wait()
	}
	return nil, nil
}

func (k *Keepers) Verdict() *check.Verdict {
	k.mu.Lock()
	defer k.mu.Unlock()
	v := &check.Verdict{Name: "no holder that renews loses its lease", Findings: k.lost, Note: fmt.Sprintf("%d renewals by hand, of a TTL of %s", k.renewed, shortTTL)}
	if k.renewed == 0 && len(k.lost) == 0 {
		v.Find("nobody renewed anything")
	}
	return v
}
