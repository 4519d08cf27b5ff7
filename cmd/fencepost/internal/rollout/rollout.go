// Package rollout has the hooks of the Helm chart. They run with the image and the Secrets that the
// nodes are about to get, and ask the nodes that run now.
package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/survey"
	"fencepost/httpapi"
	"fencepost/httpapi/access"
)

// A Plan is what a StatefulSet is about to become.
type Plan struct {
	Pods     []string // the URLs of all pods that it can have, by ordinal
	Replicas int      // from 1 to len(Pods)
	AuthFile string
	TLS      certs.Files
	Timeout  time.Duration
	Stable   time.Duration // how long no node may have restarted
	Applied  bool          // it is a rollback to the pod template that runs, so it restarts no pod
}

// Check returns an error unless the cluster keeps its quorum while Kubernetes carries out the plan.
func (p Plan) Check(ctx context.Context) error {
	exists := func(pod string) bool {
		_, err := net.DefaultResolver.LookupHost(ctx, hostOf(pod))
		return !isAbsent(err)
	}
	if !slices.ContainsFunc(p.Pods, exists) {
		return nil // Argo CD also runs this hook before its first sync, when the Secrets may not exist
	}
	credentials, err := p.credentials()
	if err != nil {
		return err
	}
	restarts := stability{needed: p.Stable}
	return credentials.Await(ctx, p.Pods, p.Stable+p.Timeout, func(pods []survey.Answer) error {
		if p.Applied {
			return keepsMembers(pods, p.Replicas) // it would still undo a 'kubectl scale'
		}
		unstable := restarts.observe(pods, time.Now())
		return cmp.Or(keepsQuorum(pods, p.Replicas), unstable)
	})
}

// AwaitCluster waits until the pods have formed a cluster.
func (p Plan) AwaitCluster(ctx context.Context) error {
	credentials, err := p.credentials()
	if err != nil {
		return err
	}
	return credentials.Await(ctx, p.Pods[:p.Replicas], p.Timeout, survey.Formed)
}

// credentials opens the files as each of the planned nodes would.
func (p Plan) credentials() (c survey.Credentials, err error) {
	permissions, err := access.Open(p.AuthFile, hclog.NewNullLogger())
	if err != nil {
		return c, fmt.Errorf("no node could start with these permissions: %w", err)
	}
	c.Sign = func(r *http.Request) { httpapi.SignNode(permissions, r) }
	if p.TLS == (certs.Files{}) {
		return c, nil
	}
	for _, pod := range p.Pods[:p.Replicas] {
		c.TLS, err = certs.Open(p.TLS, certs.Options{Use: "http", Host: hostOf(pod)})
		if err != nil {
			return c, fmt.Errorf("%s could not start with this TLS Secret: %w", hostOf(pod), err)
		}
	}
	return c, nil
}

func hostOf(pod string) string {
	u, err := url.Parse(pod)
	if err != nil {
		return pod
	}
	return u.Hostname()
}

// isAbsent reports whether an error means that there is no such pod. The nodes' Service also
// publishes pods that are not ready.
func isAbsent(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}
