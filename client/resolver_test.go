package client

import (
	"strings"
	"sync"
	"testing"
	"time"
)

// A closed client runs no lookup in the background, and its calls still go on.
func TestCallsByNameBeforeAndAfterClose(t *testing.T) {
	byName := strings.Replace(newNode(t, ok(granted)).URL, "127.0.0.1", "localhost", 1)
	for _, closed := range []bool{false, true} {
		c := newClient(t, []string{byName}, WithConnectTimeout(time.Minute))
		if closed {
			c.Close()
		}
		var calls sync.WaitGroup
		for range 8 {
			calls.Go(func() {
				if _, err := c.Grant(within(t, time.Minute), "a"); err != nil {
					t.Errorf("closed: %t: %v", closed, err)
				}
			})
		}
		calls.Wait()
		if c.caller.Nodes.Address(c.caller.Nodes.Pick()) == "" {
			t.Errorf("closed: %t: the endpoint has no address", closed)
		}
	}
}
