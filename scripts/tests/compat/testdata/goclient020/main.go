// Command goclient020 is a user's program, written for 0.2.0. It must compile and work with every later client.
//
// Its argument is a prefix for its names. It prints whether it has run the job that all such programs share.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"fencepost/client"
)

func main() {
	log.SetFlags(log.Lshortfile)
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	c, err := client.New(strings.Split(os.Getenv("FENCEPOST_ENDPOINTS"), ","), client.WithBearerToken(os.Getenv("FENCEPOST_AUTH_TOKEN")))
	check(err)
	defer c.Close()
	prefix, ttl := os.Args[1], client.TTL(time.Hour)

	// So many calls at once make the client open a stream, if the nodes offer one.
	check(c.Do(ctx, prefix, func(ctx context.Context, lease *client.Lease) error {
		var writers sync.WaitGroup
		for i := range 32 {
			writers.Go(func() { count(ctx, c, lease, fmt.Sprint(prefix, "/", i)) })
		}
		writers.Wait()
		return nil
	}, ttl))

	check(c.DoAll(ctx, []string{prefix + "/b", prefix + "/a"}, func(ctx context.Context, _ *client.LeaseSet) error {
		if _, err := c.Acquire(ctx, prefix+"/a"); err == nil {
			log.Fatal("a lease of the set is free")
		}
		return nil
	}, ttl))

	_, ran, err := c.DoOnce(ctx, "shared-job", client.Once{For: "2026-12-26"}, func(context.Context, *client.Lease, client.OnceRun) error { return nil }, ttl)
	check(err)
	fmt.Println("ran:", ran)
}

// count writes a key many times. Each write depends on the one before, so none may be lost or repeated.
func count(ctx context.Context, c *client.Client, lease *client.Lease, key string) {
	condition := lease.Guard(client.Held).IfAbsent()
	for i := range 30 {
		put, err := c.Put(ctx, key, fmt.Append(nil, i), condition)
		check(err)
		condition = lease.Guard(client.Held).If(put.Version)
	}
}

func check(err error) {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
}
