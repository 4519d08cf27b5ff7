// Command goonce runs the job "shared" once for the value in its argument, and prints whether it has run it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"fencepost/client"
)

func main() {
	c, err := client.New(strings.Split(os.Getenv("FENCEPOST_ENDPOINTS"), ","), client.WithBearerToken(os.Getenv("FENCEPOST_AUTH_TOKEN")))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	job := func(context.Context, *client.Lease, client.OnceRun) error { return nil }
	_, ran, err := c.DoOnce(context.Background(), "shared", client.Once{For: os.Args[1]}, job, client.TTL(time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(ran)
}
