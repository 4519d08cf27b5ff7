//go:build suite && linux

package lasting

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func leadersEndForAMissingPermission(t *testing.T, leaders []program) {
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags(), TLS: true, Permissions: true})
	tokens := map[string]string{}
	for missing, granted := range map[string]string{"acquire": "--write=billing/", "write": "--acquire=billing"} {
		token, err := cluster.AddPrincipal("no-"+missing, granted)
		check(t, err)
		tokens[missing] = token
	}
	cluster.StartAll()
	for _, p := range leaders {
		for missing, token := range tokens {
			env := []string{"FENCEPOST_ENDPOINTS=" + cluster.Endpoints(), "FENCEPOST_TLS_CA=" + cluster.CAFile, "FENCEPOST_AUTH_TOKEN=" + token}
			c := startCandidate(t, env, p)
			poll.Eventually(t, p.name+" ends", c.hasEnded)
			if c.result() == nil || !c.said("forbidden") || c.said(holder+" leads") != (missing == "write") {
				t.Errorf("%s without %s has said:\n%s", p.name, missing, c.text())
			}
		}
	}
}

// A cluster that has started again empty may give a leader's token to another principal. The proxy makes that certain.
// A leader tells the new cluster by its id.
func leadersMeetAnotherPrincipalsToken(t *testing.T, leaders []program) {
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags(), Permissions: true})
	authToken, err := cluster.AddPrincipal("billing", "--acquire=lease", "--write=lease")
	check(t, err)
	cluster.StartAll()
	othersToken := fmt.Sprint(cluster.API.Acquire("other", time.Hour))
	runs := 0
	triesAgain := func(t *testing.T, p program, newID bool) bool {
		runs++
		rename := renamer{"billing", fmt.Sprintf("lease%02d", runs)} // or it would wait for the lease of the run before
		var written atomic.Bool
		proxy := faultproxy.New(faultproxy.Config{HideNodes: true, Default: func(x *faultproxy.Exchange) {
			if x.Method == http.MethodPut {
				x.Header.Set(wire.HeaderFencingToken, othersToken)
				written.Store(true)
			}
			answer := x.AskVia(x.Context(), rename)
			if newID && written.Load() && answer.Header != nil {
				answer.Header.Set(wire.HeaderCluster, "another")
			}
			x.Reply(answer)
		}})
		t.Cleanup(proxy.Down)
		front := &faultproxy.Front{Address: fmt.Sprint("127.0.0.1:", testtools.BasePort(t, 0)), Node: cluster.Nodes[0].HTTP}
		check(t, proxy.Open(front))
		c := startCandidate(t, []string{"FENCEPOST_ENDPOINTS=" + front.URL(), "FENCEPOST_AUTH_TOKEN=" + authToken}, p)
		again := regexp.MustCompile("tries again.*another principal")
		poll.Eventually(t, "it tries again, or ends", func() bool { return again.MatchString(c.text()) || c.hasEnded() })
		if !c.said("another principal") {
			t.Errorf("its write was not refused:\n%s", c.text())
		}
		return again.MatchString(c.text())
	}
	want := func(p program, where string, newID bool) {
		t.Run(p.name+" "+where, func(t *testing.T) {
			if got := triesAgain(t, p, newID); got != newID {
				t.Errorf("it tries again: got %v, want %v", got, newID)
			}
		})
	}
	for _, p := range leaders {
		want(p, "in a new cluster", true)
		want(p, "in the same cluster", false)
	}
}

// Each replica leads once, so none has been left behind.
func TestReplicasThatStartUnderARateLimitAllLead(t *testing.T) {
	t.Parallel()
	const replicas = 12
	cluster := testtools.StartNodes(t, 1, append(nodes.StableFlags(), "--max-client-rate", "20")...)
	var log transcript
	done := errors.New("done")
	ctx := bounded(t)
	var running sync.WaitGroup
	for i := range replicas {
		c, err := client.New(cluster.URLs(), client.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		check(t, err)
		defer c.Close()
		running.Go(func() {
			err := client.NewElection(c, "api/leader", client.TTL(shortTTL)).Run(ctx, fmt.Sprint(i), func(ctx context.Context, l *client.Lease) error {
				// On a slow machine, the start alone stays below the limit.
				for !log.said("too_many_requests") {
					if _, err := c.Put(ctx, "api/checkpoint", nil, l.Guard(client.Held)); err != nil {
						return err
					}
				}
				return done
			})
			if !errors.Is(err, done) {
				t.Errorf("replica %d: got %v", i, err)
			}
		})
	}
	running.Wait()
}
