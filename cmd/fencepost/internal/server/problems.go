package server

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
)

const (
	// memberCheckInterval is how often a node asks the members for their problems. That happens in the background,
	// because a scrape of the metrics would otherwise wait for every member that is down.
	memberCheckInterval = 10 * time.Second
	// tokenExpiryWindow is how long an auth token is reported as expiring: for this long before its expiry, and for as
	// long after it. 'cluster status' uses the same period.
	tokenExpiryWindow = 7 * 24 * time.Hour
)

// problemMetrics is a Prometheus collector for the problems that 'fencepost cluster status' reports, so that alerts can
// fire on them. Every principal may read metrics, so each metric is only 0 or 1, and reveals no details.
type problemMetrics struct {
	permissions  *access.Source                   // nil without a permissions file
	certificates []*certs.Source                  // for the API and for Raft; nil for a port without TLS
	members      atomic.Pointer[[]cluster.Member] // the latest result of checkMembers
}

// startProblemMetrics returns a gatherer of the node's problemMetrics, and keeps them up to date until stop is called.
func startProblemMetrics(node *cluster.Node, cfg cluster.Config, permissions *access.Source) (_ prometheus.Gatherer, stop func()) {
	m := &problemMetrics{permissions: permissions, certificates: []*certs.Source{cfg.HTTPTLS, cfg.RaftTLS}}
	m.members.Store(&[]cluster.Member{{Name: cfg.Name}}) // until the first check, the node knows only itself
	registry := prometheus.NewRegistry()
	registry.MustRegister(m)

	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { m.checkMembers(ctx, node) })
	return registry, func() {
		cancel()
		wg.Wait()
	}
}

// checkMembers updates m.members periodically until ctx is done. After a failure, the previous list stays.
func (m *problemMetrics) checkMembers(ctx context.Context, node *cluster.Node) {
	ticks := time.Tick(memberCheckInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		}
		if members, err := node.Members(ctx); err == nil && len(members) > 0 {
			m.members.Store(&members)
		}
	}
}

// Describe sends no descriptions, because the set of metrics changes with the members.
func (*problemMetrics) Describe(chan<- *prometheus.Desc) {}

func (m *problemMetrics) Collect(ch chan<- prometheus.Metric) {
	send := func(name, help string, problem bool, labels prometheus.Labels) {
		value := 0.0
		if problem {
			value = 1
		}
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), prometheus.GaugeValue, value)
	}
	members := *m.members.Load()
	send("fencepost_permissions_differ", "1 while the members that answer this node use different permissions.", permissionsDiffer(members), nil)

	hasProblem := map[string]bool{} // by name, because a member and its replacement share a name, and so one metric
	for _, member := range members {
		hasProblem[member.Name] = hasProblem[member.Name] || member.Problem != ""
	}
	for name, problem := range hasProblem {
		send("fencepost_member_problem", "1 while this node knows that a member needs a repair, such as for deleted files, a wrong address, a copy, another member list or a slow disk.",
			problem, prometheus.Labels{"member": name})
	}

	hasCertificateProblem := slices.ContainsFunc(m.certificates, func(s *certs.Source) bool { return s != nil && len(s.Endings()) > 0 })
	send("fencepost_certificate_problem", "1 while a certificate of this node, or a CA that it trusts, is not valid or expires soon.", hasCertificateProblem, nil)

	expiring := m.permissions != nil && hasExpiringToken(m.permissions.Policy(), time.Now())
	send("fencepost_auth_token_expiring", "1 from a week before some auth token expires until a week after.", expiring, nil)
}

// permissionsDiffer reports whether the members that have answered use different permissions.
func permissionsDiffer(members []cluster.Member) bool {
	digests := map[string]bool{}
	for _, member := range members {
		// Condition (the member's report on its limits and files) and Permissions (a digest of its permissions) are
		// empty for a member that has not answered. If one has answered with an empty digest, it has no permissions
		// file.
		if answered := member.Condition != nil || member.Permissions != ""; answered {
			digests[member.Permissions] = true
		}
	}
	return len(digests) > 1
}

// hasExpiringToken reports whether a principal's auth token expires within tokenExpiryWindow before or after now.
func hasExpiringToken(policy *access.Policy, now time.Time) bool {
	for _, principal := range policy.Principals {
		if expires := principal.TokenExpires; !expires.IsZero() && expires.Sub(now).Abs() <= tokenExpiryWindow {
			return true
		}
	}
	return false
}
