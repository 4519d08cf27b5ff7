package manual

import (
	"context"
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

func runCandidate(ctx context.Context, c *client.Client, bill func(context.Context, *client.Lease) error) error {
	election := client.NewElection(c, "billing")
	return election.Run(ctx, "10.0.0.7:8080", func(ctx context.Context, lease *client.Lease) error {
		return bill(ctx, lease) // must return when ctx ends
	})
}

func TestThePagesShowCodeThatRuns(t *testing.T) {
	for page, source := range map[string]string{
		"docs/guide/election.md": "scripts/tests/manual/election_linux_test.go",
		"docs/guide/service.md":  "examples/service/main.go",
	} {
		code := strings.ReplaceAll(checkout.Read(t, source), "\t", "")
		examples := testdocs.Blocks(t, page, "", "go")
		if len(examples) == 0 {
			t.Errorf("%s has no Go", page)
		}
		for _, example := range examples {
			if !strings.Contains(code, strings.ReplaceAll(example.Text, "\t", "")) {
				t.Errorf("%s lacks this example of %s:\n%s", source, page, example.Text)
			}
		}
	}
}

func TestACandidateEndsOnSIGTERM(t *testing.T) {
	t.Parallel()
	const nodeVariable = "FENCEPOST_TEST_CANDIDATE_AT"
	if url := os.Getenv(nodeVariable); url != "" {
		leadUntilSIGTERM(t, url)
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
	wantExit(t, leader, 0, "PASS")
	c.API.Acquire("billing", time.Minute)
}

func leadUntilSIGTERM(t *testing.T, url string) {
	c, err := client.New([]string{url})
	check(t, err)
	defer c.Close()
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGTERM)
	defer stop()
	check(t, runCandidate(ctx, c, func(ctx context.Context, _ *client.Lease) error {
		log.Println("at work")
		<-ctx.Done()
		return context.Cause(ctx)
	}))
}
