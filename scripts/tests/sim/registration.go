package sim

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"fencepost/cluster"
	"fencepost/scripts/testkit/check"
)

// lateBound is the longest delay of the followers' registration. It is short enough that most of
// the load runs with the newest log format.
const lateBound = 30 * time.Second

// lateRegistration is an http.Transport's Proxy that drops a node's own registration requests while late is set.
// Until all members are recorded, the cluster writes the first log format, as in a rolling upgrade.
func (w *world) lateRegistration(q *http.Request) (*url.URL, error) {
	if q.Method == http.MethodPost && q.URL.Path == cluster.MembersPath && w.late.Load() { // a forwarded request has no Path
		return nil, errUnreachable
	}
	return nil, nil
}

// registered checks that every node has registered, including those that never led.
func (w *world) registered() *check.Verdict {
	v := &check.Verdict{Name: "all members are recorded"}
	p := w.leading()
	if p == nil {
		v.Find("nobody leads after everything has healed")
		return v
	}
	members, _ := p.node.Members(cluster.WithoutProbes(context.Background())) // an error names none
	for _, m := range members {
		if m.Version != w.config.Version {
			v.Find("%s has not announced its version", m.Name)
		}
	}
	if v.Count("%d members", len(members)); len(members) != len(w.hosts) {
		v.Find("%d nodes are members, of %d", len(members), len(w.hosts))
	}
	return v
}
