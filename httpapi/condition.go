package httpapi

import (
	"slices"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/wire"
)

// throttledFor is how long --max-client-rate shows as full after it has refused a request.
const throttledFor = 10 * time.Second

// clientUsages are the limits for each client, as the busiest client of this node uses them.
func (h *Handler) clientUsages() []cluster.Usage {
	c := h.clients
	c.mu.Lock()
	defer c.mu.Unlock()
	busiest, used := "", 0
	for client, n := range c.open {
		if n > used {
			busiest, used = client, n
		}
	}
	open := cluster.Limit{Name: "max-client-open", Unit: "requests", Remedy: "Close watches or waiting requests of that client, use another node, or raise --max-client-open"}
	list := []cluster.Usage{open.Usage(uint64(used), uint64(h.limits.ClientOpen), busiest)}
	most := h.limits.ClientRate
	if most == 0 {
		return list
	}
	busiest, used = "", 0
	for client, l := range c.rates {
		if n := min(most-1, int(float64(l.Burst())-l.Tokens())); n > used { // full only after a refusal
			busiest, used = client, n
		}
	}
	if time.Since(c.throttledAt) < throttledFor {
		busiest, used = c.throttled, most
	}
	rate := cluster.Limit{Name: "max-client-rate", Unit: "requests", Remedy: "Make that client send fewer requests a second, or raise --max-client-rate"}
	return append(list, rate.Usage(uint64(used), uint64(most), busiest))
}

// withClientUsages adds the API's limits to this node's condition.
func (h *Handler) withClientUsages(c *cluster.Condition) *cluster.Condition {
	var all cluster.Condition
	if c != nil {
		all = *c
	}
	all.Limits = slices.Concat(all.Limits, h.clientUsages())
	return &all
}

// addCondition adds a member's limits and rejected files to the status. Only admins get names and
// reasons: a parser's error can quote the permissions file.
func (x *exchange) addCondition(to *wire.Cluster, m cluster.Member) {
	c := m.Condition
	if m.ID == x.status.ID {
		c = x.h.withClientUsages(c)
	}
	if c == nil {
		return
	}
	private := func(text string) string {
		if x.unrestricted() || x.isAdmin() {
			return text
		}
		return ""
	}
	for _, u := range c.Limits {
		l := wire.Limit{Node: m.Name, Name: u.Name, Unit: u.Unit, Used: min(u.Used, wire.MaxNumber), Max: min(u.Max, wire.MaxNumber), Full: u.Full, By: private(u.By)}
		if u.Full || u.Max > 0 && float64(u.Used) >= 0.8*float64(u.Max) {
			l.Remedy = u.Remedy
		}
		to.Limits = append(to.Limits, l)
	}
	for _, f := range c.Files {
		if f.Rejected != "" {
			to.RejectedFiles = append(to.RejectedFiles, wire.RejectedFile{Node: m.Name, Use: f.Use, Reason: private(f.Rejected)})
		}
	}
}
