package client_test

import (
	"context"
	"fmt"

	"fencepost/client"
)

// Three machines start the same job, and one runs it. For a daily job, use
// client.Once{Per: 24 * time.Hour}.
func ExampleClient_DoOnce() {
	urls, stop := endpoints()
	defer stop()
	c, err := client.New(urls)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	send := func(_ context.Context, _ *client.Lease, run client.OnceRun) error {
		fmt.Println("sending the invoices of", run.Value) // an error lets the next machine try
		return nil
	}
	for _, machine := range []string{"a", "b", "c"} {
		run, ran, err := c.DoOnce(context.Background(), "invoices", client.Once{For: "2026-12"}, send, client.Holder(machine))
		switch {
		case err != nil:
			fmt.Println(err)
		case !ran:
			fmt.Println("already sent by", run.Holder)
		}
	}
	// Output:
	// sending the invoices of 2026-12
	// already sent by a
	// already sent by a
}
