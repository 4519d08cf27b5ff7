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
	// memberCheckInterval is how often a node asks the members for their problems. A scrape does not
	// ask them, because it would wait for each one that is down.
	memberCheckInterval = 10 * time.Second
	// tokenNotice is as long as the status names an auth token before and after its expiry.
	tokenNotice = 7 * 24 * time.Hour
)

// problemMetrics lets alerts see problems that 'cluster status' names. Every principal may read
// metrics, so these only say yes or no, and have no digest, principal or date.
type problemMetrics struct {
	permissions  *access.Source  // may be nil
	certificates []*certs.Source // each may be nil
	members      atomic.Pointer[[]cluster.Member]
}

// watchProblems keeps a node's problemMetrics up to date until stop is called.
func watchProblems(node *cluster.Node, cfg cluster.Config, permissions *access.Source) (_ prometheus.Gatherer, stop func()) {
	m := &problemMetrics{permissions: permissions, certificates: []*certs.Source{cfg.HTTPTLS, cfg.RaftTLS}}
	m.members.Store(&[]cluster.Member{{Name: cfg.Name}})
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

// Describe names no metric, since the members change.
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

	hasProblem := map[string]bool{} // a member and its replacement share a name
	for _, member := range members {
		hasProblem[member.Name] = hasProblem[member.Name] || member.Problem != ""
	}
	for name, problem := range hasProblem {
		send("fencepost_member_problem", "1 while this node knows that a member needs a repair, such as for deleted files, a wrong address, a copy, another member list or a slow disk.",
			problem, prometheus.Labels{"member": name})
	}

	ending := slices.ContainsFunc(m.certificates, func(s *certs.Source) bool { return s != nil && len(s.Endings()) > 0 })
	send("fencepost_certificate_problem", "1 while a certificate of this node, or a CA that it trusts, is not valid or expires soon.", ending, nil)

	expiring := m.permissions != nil && hasExpiringToken(m.permissions.Policy(), time.Now())
	send("fencepost_auth_token_expiring", "1 from a week before some auth token expires until a week after.", expiring, nil)
}

func permissionsDiffer(members []cluster.Member) bool {
	digests := map[string]bool{}
	for _, member := range members {
		if answered := member.Condition != nil || member.Permissions != ""; answered {
			digests[member.Permissions] = true
		}
	}
	return len(digests) > 1
}

func hasExpiringToken(policy *access.Policy, now time.Time) bool {
	for _, principal := range policy.Principals {
		if expires := principal.TokenExpires; !expires.IsZero() && expires.Sub(now).Abs() <= tokenNotice {
			return true
		}
	}
	return false
}
