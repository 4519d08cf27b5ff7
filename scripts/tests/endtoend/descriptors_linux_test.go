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
	c.AwaitHealthy()
	sick := c.Leader()
	healthy := c.Follower()
	token := c.API.Acquire("job", time.Hour)
	api, err := client.New([]string{sick.URL()}, client.WithPatience(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	value := make([]byte, 500_000)
	write := func() error {
		_, err := api.Put(t.Context(), "k", value, client.Write{Token: token})
		return err
	}
	poll.Eventually(t, "the client has a connection", func() bool { return write() == nil })

	restore := forbidNewDescriptors(t, sick)
	wins := strings.Count(sick.Logs(), "election won")
	poll.Eventually(t, "the leader's log can't grow", func() bool {
		return write() != nil && strings.Contains(sick.Logs(), "failed to commit logs")
	})

	poll.Eventually(t, "the others serve", func() bool {
		return healthy.Do("POST", "/v1/leases/after/acquire", `{"holder":"test","ttl_ms":1000}`).Status == 200
	})
	if again := strings.Count(sick.Logs(), "election won") - wins; again > 0 {
		t.Errorf("the sick node has won %d more elections", again)
	}
	restore()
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
