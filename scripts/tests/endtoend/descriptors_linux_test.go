package endtoend

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The leader keeps its connections, but can't open its next log file.
func TestP8_ALeaderWithoutDescriptorsLetsOthersServe(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	token := c.API.Acquire("job", time.Hour)
	// A leader that needs a new connection first loses office for that, and the fault has not landed.
	poll.Eventually(t, "a leader's log can't grow", func() bool {
		c.AwaitHealthy()
		sick, healthy := c.Leader(), c.Follower()
		api, err := client.New([]string{sick.URL()}, client.WithPatience(time.Second))
		if err != nil {
			t.Fatal(err)
		}
		defer api.Close()
		writes := func() bool {
			_, err := api.Put(t.Context(), "k", make([]byte, 500_000), client.Write{Token: token})
			return err == nil
		}
		poll.Eventually(t, "the client has a connection", writes)
		before := len(sick.Logs())

		defer forbidNewDescriptors(t, sick)()
		for i := 0; i < 200 && writes(); i++ {
		}
		if !strings.Contains(sick.Logs()[before:], "failed to commit logs") {
			return false
		}

		poll.Eventually(t, "the others serve", func() bool {
			return healthy.Do("POST", "/v1/leases/after/acquire", `{"holder":"test","ttl_ms":1000}`).Status == 200
		})
		if strings.Contains(sick.Logs()[before:], "election won") {
			t.Error("the sick node has won again")
		}
		return true
	})
	c.AwaitHealthy()
}

func forbidNewDescriptors(t *testing.T, n *nodes.Node) (restore func()) {
	limit := func(set, get *unix.Rlimit) {
		if err := unix.Prlimit(n.PID(), unix.RLIMIT_NOFILE, set, get); err != nil {
			t.Fatal(err)
		}
	}
	var before unix.Rlimit
	limit(nil, &before)
	limit(&unix.Rlimit{Max: before.Max}, nil)
	return func() { limit(&before, nil) }
}
