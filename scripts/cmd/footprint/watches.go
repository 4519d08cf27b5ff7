package main

import (
	"context"
	"fmt"
	"net/http"

	"fencepost/scripts/testkit/nodes"
)

// printWatches prints by how much the node's resident memory grows for each watch that gets no events.
func (s settings) printWatches(ctx context.Context, node *nodes.Node) error {
	before, err := readMemory(node.PID())
	if err != nil {
		return err
	}
	web := &http.Client{Transport: &http.Transport{ResponseHeaderTimeout: patience}}
	for i := range s.watches {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/v1/watch?prefix=idle/%d/", node.URL(), i), nil)
		if err != nil {
			return err
		}
		response, err := web.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("watch %d was refused with %s", i+1, response.Status)
		}
	}
	after, err := readMemory(node.PID())
	if err != nil {
		return err
	}
	fmt.Printf("An idle watch takes %d KiB of resident memory, as the mean of %d.\n", (after.resident-before.resident)/s.watches, s.watches)
	return nil
}
