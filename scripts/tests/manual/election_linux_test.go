package manual

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

func runCandidate(c *client.Client, lead func(context.Context, *client.Lease) error) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	election := client.NewElection(c, "billing")
	for {
		lease, err := election.Campaign(ctx, "10.0.0.7:8080") // returns when this copy leads
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if err != nil {
			return err // the cluster refuses this client
		}

		work, stopWork := context.WithCancel(lease.Context())
		detach := context.AfterFunc(ctx, stopWork)
		err = lead(work, lease) // must return when work ends
		log.Println("no longer leading:", err)
		detach()
		stopWork()

		resigning, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		if err := election.Resign(resigning); err != nil {
			log.Println("could not resign, so the lease ends by its TTL:", err)
		}
		cancel()

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second): // lead may fail again at once
		}
	}
}

func TestThePageShowsThisElectionLoop(t *testing.T) {
	example := testdocs.Blocks(t, "docs/guide/election.md", "In Go", "go")[0].Text
	if !strings.Contains(checkout.Read(t, "scripts/tests/manual/election_linux_test.go"), example) {
		t.Errorf("this file lacks the page's example:\n%s", example)
	}
}

func TestTheElectionLoopPausesAndEndsOnSIGTERM(t *testing.T) {
	t.Parallel()
	const nodeVariable = "FENCEPOST_TEST_CANDIDATE_AT"
	if url := os.Getenv(nodeVariable); url != "" {
		failOnceAndLead(t, url)
		return
	}
	c := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	start := func() *nodes.Process {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), nodeVariable+"="+c.Endpoints())
		return launch(t, cmd)
	}
	leader := start()
	awaitOutput(t, leader, "at work")
	standby := start()
	c.API.AwaitQueue("billing", 1)

	check(t, standby.Signal(syscall.SIGTERM))
	wantExit(t, standby, 0, "PASS")
	c.API.AwaitQueue("billing", 0)
	check(t, leader.Signal(syscall.SIGTERM))
	wantExit(t, leader, 0, "no longer leading: context canceled")
	c.API.Acquire("billing", time.Minute)
}

func failOnceAndLead(t *testing.T, url string) {
	c, err := client.New([]string{url})
	check(t, err)
	defer c.Close()
	var failed time.Time
	check(t, runCandidate(c, func(ctx context.Context, _ *client.Lease) error {
		if failed.IsZero() {
			failed = time.Now()
			return errors.New("broken")
		}
		if pause := time.Since(failed); pause < time.Second {
			t.Errorf("tried again after %s", pause)
		}
		log.Println("at work")
		<-ctx.Done()
		return ctx.Err()
	}))
}
