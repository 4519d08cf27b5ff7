// Command goclient is a user's program. It must compile and work with every released client.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

func main() {
	log.SetFlags(log.Lshortfile)
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	c, err := client.New(strings.Split(os.Getenv("FENCEPOST_ENDPOINTS"), ","), client.WithBearerToken(os.Getenv("FENCEPOST_AUTH_TOKEN")))
	want(err, nil)
	defer c.Close()

	first, err := c.Acquire(ctx, "go", client.TTL(time.Hour))
	want(err, nil)
	_, err = c.Acquire(ctx, "go")
	want(err, client.ErrHeld)
	renewed, _, err := c.RenewMany(ctx, []wire.Renewal{{Name: "go", Token: first.Token()}})
	if err != nil || len(renewed) != 1 || renewed[0].Code != "" {
		log.Fatalf("renewal: %+v, %v", renewed, err)
	}
	put, err := c.Put(ctx, "go/key", []byte("first"), first.Guard(client.Held))
	want(err, nil)
	_, err = c.Put(ctx, "go/key", nil, first.Guard(client.Latest).IfAbsent())
	want(err, client.ErrMismatch)
	_, err = first.Txn(ctx, client.Held, wire.TxnOp{Op: wire.OpDelete, Key: "go/key", IfVersion: &put.Version})
	want(err, nil)
	_, err = c.Get(ctx, "go/key")
	want(err, client.ErrNotFound)

	second := make(chan error)
	go func() {
		second <- c.Do(ctx, "go", func(ctx context.Context, l *client.Lease) error {
			_, err := c.Put(ctx, "go/key", []byte("from Go"), l.Guard(client.Held))
			return err
		}, client.TTL(time.Hour), client.Wait(3*time.Minute))
	}()
	for e, err := range c.Watch(ctx, client.Watch{Prefix: "go", From: first.Token()}) {
		want(err, nil)
		if e.Kind == wire.EventQueued {
			break
		}
	}
	want(first.Release(ctx), nil)
	want(<-second, nil)
	_, err = c.Put(ctx, "go/key", []byte("late"), client.Write{Token: first.Token()})
	want(err, client.ErrStale)
	_, err = c.Renew(ctx, "go", first.Token(), time.Hour)
	want(err, client.ErrLost)
}

func want(got, wanted error) {
	if !errors.Is(got, wanted) {
		log.Panicf("got %v, want %v", got, wanted)
	}
}
