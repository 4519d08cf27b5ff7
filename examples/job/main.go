// Job writes a report under a lease. Start a cluster with 'make run', and then run:
//
//	go run ./examples/job
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"fencepost/client"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	c, err := client.New([]string{"http://127.0.0.1:7001", "http://127.0.0.1:7002", "http://127.0.0.1:7003"})
	if err != nil {
		return err
	}
	defer c.Close()

	return c.Do(ctx, "daily-report", func(ctx context.Context, lease *client.Lease) error {
		fmt.Println("writing the report with token", lease.Token())
		_, err := c.Put(ctx, "reports/today", []byte("done"), lease.Guard(client.Held))
		return err
	}, client.Wait(time.Minute))
}
