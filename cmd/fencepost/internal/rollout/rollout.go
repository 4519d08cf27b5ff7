// Package rollout implements the hooks of the Helm chart. The main one refuses a rollout (Kubernetes replacing the
// nodes' pods one by one) that could cost the cluster its quorum. The hooks run with the image and the Secrets that
// the nodes are about to get, and query the nodes that are running now.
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

// A Plan describes the nodes' StatefulSet as it will be after the rollout.
type Plan struct {
	Pods     []string      // the URLs of all pods that it can have, by ordinal
	Replicas int           // from 1 to len(Pods)
	AuthFile string        // the path of the permissions file that the nodes will get
	TLS      certs.Files   // the TLS files that their APIs will get; zero without TLS
	Timeout  time.Duration // how long to keep asking the nodes before the hook fails
	Stable   time.Duration // Check requires that no node stops or starts for this long
	Applied  bool          // the rollout goes back to the pod template that is in use already, so no pod restarts
}

// Check returns an error unless the cluster keeps its quorum while Kubernetes carries out the plan.
func (p Plan) Check(ctx context.Context) error {
	exists := func(pod string) bool {
		_, err := net.DefaultResolver.LookupHost(ctx, hostOf(pod))
		return !isPodAbsent(err)
	}
	if !slices.ContainsFunc(p.Pods, exists) {
		// No pod exists, so there is no quorum to lose. Return before reading the Secrets: the deployment tool Argo CD
		// also runs this hook before its first installation, when the Secrets may not exist yet.
		return nil
	}
	credentials, err := p.credentials()
	if err != nil {
		return err
	}
	// restarts watches for nodes that stop or start, which means that an earlier rollout is still in progress.
	restarts := stability{quietPeriod: p.Stable}
	return credentials.Await(ctx, p.Pods, p.Stable+p.Timeout, func(pods []survey.Answer) error {
		if p.Applied {
			// No pod restarts, but pods that 'kubectl scale' has added may be deleted. None of those may be a member.
			return checkKeepsMembers(pods, p.Replicas)
		}
		unstable := restarts.observe(pods, time.Now())
		return cmp.Or(checkKeepsQuorum(pods, p.Replicas), unstable)
	})
}

// AwaitCluster waits until the pods have formed a cluster: at least one of them reports that it belongs to one.
func (p Plan) AwaitCluster(ctx context.Context) error {
	credentials, err := p.credentials()
	if err != nil {
		return err
	}
	return credentials.Await(ctx, p.Pods[:p.Replicas], p.Timeout, survey.Formed)
}

// credentials opens the permissions and TLS files as each planned node would, and returns credentials for querying
// the running nodes.
func (p Plan) credentials() (c survey.Credentials, err error) {
	permissions, err := access.Open(p.AuthFile, hclog.NewNullLogger())
	if err != nil {
		return c, fmt.Errorf("no node could start with these permissions: %w", err)
	}
	c.Sign = func(r *http.Request) { httpapi.SignNode(permissions, r) }
	if p.TLS == (certs.Files{}) {
		return c, nil
	}
	// Opening the files checks that the certificate is valid for the pod's host name. The files are the same for all
	// pods, so the last result serves for the queries.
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

// isPodAbsent reports whether err means that the pod does not exist: DNS does not know its name. That is proof, because
// the nodes' Service publishes the name of every pod that exists, even if the pod is not ready.
func isPodAbsent(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}
