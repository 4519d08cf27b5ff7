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
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func leadersEndForAMissingPermission(t *testing.T, languages []language) {
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags(), TLS: true, Permissions: true})
	tokens := map[string]string{}
	for missing, granted := range map[string]string{"acquire": "--write=billing/", "write": "--acquire=billing"} {
		token, err := cluster.AddPrincipal("no-"+missing, granted)
		check(t, err)
		tokens[missing] = token
	}
	cluster.StartAll()
	for _, l := range languages {
		if l.leader == nil {
			continue
		}
		for missing, token := range tokens {
			said := new(transcript)
			env := []string{"FENCEPOST_ENDPOINTS=" + cluster.Endpoints(), "FENCEPOST_TLS_CA=" + cluster.CAFile, "FENCEPOST_AUTH_TOKEN=" + token}
			launch(t, said, said, env, l.leader)
			poll.Eventually(t, l.name+" ends", said.hasEnded)
			if said.result() == nil || !said.said("forbidden") || said.said(holder+" leads") != (missing == "write") {
				t.Errorf("%s without %s has said:\n%s", l.name, missing, said.text())
			}
		}
	}
}

// A cluster that has started again empty may give a leader's token to another principal. The proxy makes that certain.
func leadersOutlastAnotherPrincipalsToken(t *testing.T, languages []language) {
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags(), Permissions: true})
	authToken, err := cluster.AddPrincipal("billing", "--acquire=billing", "--write=billing/")
	check(t, err)
	cluster.StartAll()
	othersToken := fmt.Sprint(cluster.API.Acquire("other", time.Hour))
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true, Default: func(x *faultproxy.Exchange) {
		if x.Method == http.MethodPut {
			x.Header.Set(wire.HeaderFencingToken, othersToken)
		}
		faultproxy.Pass(x)
	}})
	defer proxy.Down()
	front := &faultproxy.Front{Address: fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0]), Node: cluster.Nodes[0].HTTP}
	check(t, proxy.Open(front))
	for _, l := range languages {
		if l.leader == nil {
			continue
		}
		t.Run(l.name, func(t *testing.T) {
			said := new(transcript)
			launch(t, said, said, []string{"FENCEPOST_ENDPOINTS=" + front.URL(), "FENCEPOST_AUTH_TOKEN=" + authToken}, l.leader)
			poll.Eventually(t, "its write is refused", func() bool { return said.said("another principal") || said.hasEnded() })
			if !regexp.MustCompile("tries again.*another principal").MatchString(said.text()) {
				t.Errorf("it has said:\n%s", said.text())
			}
		})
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
