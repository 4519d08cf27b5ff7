// Service is one replica of a replicated service. Each replica lists the others, and the leader counts,
// with a checkpoint after each step. Start a cluster with 'make run', and then run several of these:
//
//	go run ./examples/service 10.0.0.7:8080
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/client/presence"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: service ADDRESS")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(address string) error {
	endpoints := cmp.Or(os.Getenv("FENCEPOST_ENDPOINTS"), "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")
	c, err := client.New([]string{endpoints})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	election := client.NewElection(c, "api/leader")
	lead := func(ctx context.Context, lease *client.Lease) error { return count(ctx, c, lease) }

	// Each part runs until ctx ends. If one fails for good, it stops the others.
	var parts sync.WaitGroup
	var joinErr, leadErr, listErr error
	serving, stopServing := context.WithCancel(context.Background())
	parts.Go(func() { serve(serving) })
	parts.Go(func() {
		defer stopServing()
		joinErr = presence.Join(ctx, c, "api", address)
		stop()
		time.Sleep(time.Second) // calls keep coming until the others have seen this replica leave
	})
	parts.Go(func() { defer stop(); leadErr = election.Run(ctx, address, lead) })
	parts.Go(func() { defer stop(); listErr = listReplicas(ctx, c) })
	parts.Wait()
	return errors.Join(joinErr, leadErr, listErr)
}

// serve stands for your server. It answers calls until ctx ends.
func serve(ctx context.Context) {
	<-ctx.Done()
	fmt.Println("no longer serving")
}

func listReplicas(ctx context.Context, c *client.Client) error {
	for view, err := range presence.Watch(ctx, c, "api") {
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		var addresses []string
		for _, member := range view.Members {
			addresses = append(addresses, member.Value)
		}
		fmt.Println("replicas:", addresses, "current:", view.Current)
	}
	return nil
}

// count is the leader's work. It goes on where the last leader has stopped.
func count(ctx context.Context, c *client.Client, lease *client.Lease) error {
	done := 0
	saved, err := c.Get(ctx, "api/checkpoint")
	if err == nil {
		done, err = strconv.Atoi(string(saved.Value))
	}
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	fmt.Println("leading after step", done)
	for {
		done++
		_, err := c.Put(ctx, "api/checkpoint", []byte(strconv.Itoa(done)), lease.Guard(client.Held))
		if err != nil {
			return err // after an outage or a lost lease, Run campaigns again
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil
		}
	}
}
