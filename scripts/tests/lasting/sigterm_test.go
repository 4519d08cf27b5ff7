//go:build suite && linux

package lasting

import (
	"errors"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"fencepost/client"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The programs have only the permissions that the guide names.
func leadersStopAtSIGTERM(t *testing.T, leaders []program) {
	permissions := regexp.MustCompile("`(--acquire [^`]+)`").FindStringSubmatch(checkout.Read(t, guide))
	if permissions == nil {
		t.Fatal("the guide names no permissions")
	}
	// With that grace, a waiter that has only hung up stays in the queue.
	flags := append(nodes.StableFlags(), "--waiter-grace", "1h")
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: flags, Permissions: true})
	token, err := cluster.AddPrincipal("billing", strings.Fields(permissions[1])...)
	check(t, err)
	observerToken, err := cluster.AddPrincipal("observer", "--read=billing")
	check(t, err)
	cluster.StartAll()
	connect := func(token string) *client.Client {
		c, err := client.New(cluster.URLs(), client.WithBearerToken(token), client.WithConnectTimeout(patience))
		check(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	observer := connect(observerToken)
	env := []string{"FENCEPOST_ENDPOINTS=" + cluster.Endpoints(), "FENCEPOST_AUTH_TOKEN=" + token}

	for _, p := range leaders {
		t.Run(p.name, func(t *testing.T) {
			lease := func() *client.LeaseStatus {
				l, err := observer.GetLease(bounded(t), "billing")
				check(t, err)
				return l
			}
			leader := startCandidate(t, env, p)
			poll.Eventually(t, "it leads", func() bool { return leader.said("leads") })
			standby := startCandidate(t, env, p)
			poll.Eventually(t, "the standby waits", func() bool { return lease().QueueLength == 1 })

			standby.terminate(t)
			if l := lease(); l.QueueLength != 0 {
				t.Errorf("the standby has not left the queue:\n%s", standby.text())
			}
			leader.terminate(t)
			if l := lease(); l.Held {
				t.Errorf("the leader has not released its lease:\n%s", leader.text())
			}
		})
	}
	_, err = connect(token).Get(bounded(t), "billing/never-written")
	if !errors.Is(err, client.ErrNotFound) {
		t.Errorf("reading the leader's state: got %v, want not_found", err)
	}
}

// terminate wants an exit without an error. A JVM reports the signal in its status.
func (c *candidate) terminate(t *testing.T) {
	t.Helper()
	check(t, c.process.Signal(syscall.SIGTERM))
	poll.Eventually(t, "the program exits", c.hasEnded)
	err := c.result()
	if err != nil && !strings.HasPrefix(err.Error(), "exit status 143") || c.said("Exception in thread") {
		t.Errorf("it has said:\n%s", c.text())
	}
}
