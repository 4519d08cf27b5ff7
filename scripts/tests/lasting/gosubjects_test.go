//go:build suite && linux

package lasting

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"fencepost/client"
	"fencepost/client/partition"
	"fencepost/client/presence"
)

var errCheckpoint = errors.New("the last checkpoint has failed")

func goSubjects() []subject {
	return []subject{
		{
			name: "Run", moments: []moment{starts, waits, leads, stops}, always: true, writes: true, start: inGo(runElection),
			departures: map[string]outcome{
				"starts/404": ends("Not Found"), // it may be a mistyped endpoint
				// The last checkpoint fails. On a busy machine, the lease may be lost before it.
				"stops/killed":   ends("lost|unavailable|unknown"),
				"stops/frozen":   ends("lost|unknown"),
				"stops/silent":   mayEnd("lost|unknown"),
				"stops/429":      ends("too_many_requests|lost"),
				"stops/404":      ends("Not Found|lost"),
				"stops/502":      mayEnd("Bad Gateway|lost"),
				"stops/released": ends("stale_token|lost"),
				"stops/restored": ends("stale_token|lost"),
				"stops/emptied":  ends("stale_token|lost|unknown"),
			},
		},
		{name: "Campaign", moments: []moment{waits, leads}, start: inGo(campaign), endsOnLoss: lost, departures: holderDepartures()},
		{
			name: "Observe", moments: []moment{observes}, start: inGo(observe),
			shows: func(holder string, token uint64) string { return fmt.Sprintln("leader", holder, token) },
		},
		{name: "Join", moments: []moment{waits, leads}, always: true, suffix: "/presence", start: inGo(join)},
		{
			name: "presence.Watch", moments: []moment{observes}, always: true, suffix: "/presence", start: inGo(watchGroup),
			shows: func(holder string, token uint64) string {
				return fmt.Sprintln(presence.View{Members: []presence.Member{{Value: holder, Holder: holder, Token: token}}, Current: true})
			},
		},
		{name: "partition", moments: []moment{waits, leads}, suffix: "/partitions/0", writes: true, start: inGo(runPartitions)},
	}
}

// inGo starts a subject in this process, with a client of its own.
func inGo(run func(context.Context, *cell, *client.Client) error) func(*cell) {
	return func(c *cell) {
		hooks := client.Hooks{Acquired: func(l *client.Lease) {
			if l.Name() == c.leaseName() {
				c.say("leads")
			}
		}}
		cl, err := client.New([]string{c.endpoints()}, client.WithLogger(c.logger()), client.WithHooks(hooks))
		check(c, err)
		ctx, cancel := context.WithCancel(c.Context())
		c.stop = cancel
		returned := make(chan struct{})
		go func() {
			defer close(returned)
			c.finish(run(ctx, c, cl))
		}()
		c.Cleanup(func() {
			<-returned
			cl.Close()
		})
	}
}

func (c *cell) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&c.transcript, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func runElection(ctx context.Context, c *cell, cl *client.Client) error {
	ttl := shortTTL
	if c.moment == stops {
		ttl = defaultTTL
	}
	election := client.NewElection(cl, c.name, client.TTL(ttl), client.Holder(holder))
	return election.Run(ctx, "address", func(ctx context.Context, l *client.Lease) error {
		if c.moment == stops {
			return lastCheckpoint(c, cl, l)
		}
		return work(ctx, c, cl, l, nil)
	})
}

// work writes until that fails, ctx ends, or finishing is closed.
func work(ctx context.Context, c *cell, cl *client.Client, l *client.Lease, finishing <-chan struct{}) error {
	for {
		if _, err := cl.Put(ctx, c.name+"/progress", nil, l.Guard(client.Held)); err != nil {
			return fmt.Errorf("writing the progress: %w", err)
		}
		select {
		case <-time.After(shortTTL / 6):
		case <-finishing:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

func lastCheckpoint(c *cell, cl *client.Client, l *client.Lease) error {
	select {
	case <-c.checkpoint:
	case <-c.Context().Done():
	}
	if _, err := cl.Put(l.Context(), c.name+"/progress", nil, l.Guard(client.Held)); err != nil {
		return fmt.Errorf("%w: %w", errCheckpoint, err)
	}
	c.say("checkpoint written")
	return nil
}

func campaign(ctx context.Context, c *cell, cl *client.Client) error {
	l, err := client.NewElection(cl, c.name, client.TTL(defaultTTL), client.Holder(holder)).Campaign(ctx, "address")
	if err != nil {
		return err
	}
	select {
	case <-l.Context().Done():
	case <-ctx.Done():
	}
	return l.Err()
}

func observe(ctx context.Context, c *cell, cl *client.Client) error {
	for leader, err := range client.NewElection(cl, c.name).Observe(ctx) {
		if err != nil {
			return err
		}
		c.say("leader", leader.Holder, leader.Token)
	}
	return nil
}

func join(ctx context.Context, c *cell, cl *client.Client) error {
	return presence.Join(ctx, cl, c.name, "address", client.TTL(shortTTL), client.Holder(holder))
}

func watchGroup(ctx context.Context, c *cell, cl *client.Client) error {
	for view, err := range presence.Watch(ctx, cl, c.name) {
		if err != nil {
			return err
		}
		c.say(view)
	}
	return nil
}

func runPartitions(ctx context.Context, c *cell, cl *client.Client) error {
	return partition.Run(ctx, cl, c.name, 1, func(ctx context.Context, p *partition.Partition) error {
		return work(ctx, c, cl, p.Lease, p.Finishing())
	}, partition.TTL(shortTTL), partition.Holder(holder), partition.Logger(c.logger()))
}
