package quota

import (
	"fmt"
	"time"

	"fencepost/fsm"
)

// This file describes a node's limits and their use, for errors, the status and metrics. quota.go enforces the
// limits, with the type Quotas.

// A Limit is something that a node can run out of.
type Limit struct {
	Name   string `json:"name"` // the flag that sets it, followed by " per principal" for one principal's share
	Unit   string `json:"unit"`
	Remedy string `json:"remedy"` // what to do when it is reached
}

// A Usage is how much of a limit is used on one node.
type Usage struct {
	Limit `json:"limit"`
	Used  uint64 `json:"used"`
	Max   uint64 `json:"max"`
	Full  bool   `json:"full,omitempty"` // requests are being refused
	By    string `json:"by,omitempty"`   // for a limit per lease, principal or client: the one that Used is about
	// WarnFrom is the value of Used from which the status warns. 0 means 80% of Max.
	WarnFrom uint64 `json:"warn_from,omitempty"`
}

// Usage returns the Usage of l with these values for Used, Max and By. A maximum of 0 turns a feature off, so it
// never counts as full.
func (l Limit) Usage(used, maximum uint64, by string) Usage {
	return Usage{Limit: l, Used: used, Max: maximum, Full: maximum > 0 && used >= maximum, By: by}
}

// These are the values of Limit.Name.
const (
	limitMemory            = "memory-limit"
	limitData              = "max-data-bytes"
	limitLeases            = "max-leases"
	limitPrincipalLeases   = "max-leases per principal"
	limitRequests          = "max-requests"
	limitPrincipalRequests = "max-requests per principal"
	limitQueue             = "max-queue"
	limitWaiters           = "max-waiters"
	limitWatchers          = "max-watchers"
)

// limitNamed returns the Limit with this name. For an unknown name, Unit and Remedy are empty.
func limitNamed(name string) Limit {
	const (
		leases   = "Release leases (a name counts for ten more minutes), reuse a recent name, or raise --max-leases on all nodes"
		requests = "Wait (a request is remembered for up to ten minutes, or while its lease is held), or raise --max-requests on all nodes"
		half     = ". One principal gets half of it"
	)
	switch name {
	case limitMemory:
		return Limit{name, "bytes", "Delete keys (their leases can still be acquired), release leases (their memory is freed only ten minutes later), " +
			"or raise --memory-limit (or GOMEMLIMIT, if set) on all nodes. Values are refused at 60% of it, other leases at 75%"}
	case limitData:
		return Limit{name, "bytes", "Delete keys, or raise --max-data-bytes on all nodes"}
	case limitLeases:
		return Limit{name, "leases", leases}
	case limitPrincipalLeases:
		return Limit{name, "leases", leases + half}
	case limitRequests:
		return Limit{name, "requests", requests}
	case limitPrincipalRequests:
		return Limit{name, "requests", requests + half}
	case limitQueue, limitWaiters:
		return Limit{name, "waiters", "Cancel waiters, release the lease that they wait for, or raise --" + name + " on all nodes"}
	case limitWatchers:
		return Limit{name, "watches", "Close watches, use another node, or raise --max-watchers"}
	}
	return Limit{Name: name}
}

// QuotaError means that the leader refused a request without proposing it, because the request would exceed a
// quota. Nothing has changed.
type QuotaError struct {
	What  string // "leases", "keys", …
	Limit uint64 // in the unit of What: leases, bytes, requests
	name  string // the Limit.Name, by which Error finds the remedy
}

func (e *QuotaError) Error() string {
	text := fmt.Sprintf("no room for more %s: the limit is %d", e.What, e.Limit)
	if l := limitNamed(e.name); l.Remedy != "" {
		text += " " + l.Unit + ". " + l.Remedy
	}
	return text
}

// QueueFullError means that the leader refused an acquire without proposing it, because it would have to wait,
// and there are too many waiters already. Nothing has changed.
type QueueFullError struct {
	Limit int    // the maximum number of waiters, for one lease or in total
	name  string // the Limit.Name
}

func (e *QueueFullError) Error() string {
	return (&QuotaError{"waiters", uint64(e.Limit), e.name}).Error()
}

// A refusedValue records the last write that was refused for lack of space. A large value can be refused although its
// limit is not quite used up. The status would then show no full limit, and so no cause. Therefore the limit is
// reported as full for a minute afterwards, or until data is deleted.
type refusedValue struct {
	limit     string // the name of the limit that refused the write
	at        time.Time
	dataBytes uint64 // the size of all stored data at that time
}

// fills reports whether the named limit still counts as full because of r, given the current size of all stored
// data. r may be nil.
func (r *refusedValue) fills(limit string, dataBytes uint64) bool {
	return r != nil && r.limit == limit && dataBytes >= r.dataBytes && time.Since(r.at) < time.Minute
}

// Usages returns how much of each limit this node uses.
func (q *Quotas) Usages() (list []Usage) {
	addCount := func(name string, used, maximum int, by string) {
		list = append(list, limitNamed(name).Usage(uint64(used), uint64(maximum), by))
	}
	q.machine.View(func(s *fsm.State) {
		counts := s.Counts()
		addBytes := func(name string, used, maximum uint64) {
			u := limitNamed(name).Usage(used, maximum, "")
			u.Full = u.Full || q.refusedValue.Load().fills(name, counts.DataBytes)
			list = append(list, u)
		}
		// addTopShare adds the principal that uses the most. One principal may use about half of total
		// (principalShare).
		addTopShare := func(name string, total int, useOf func(fsm.Use) int) {
			if principal, used := s.TopPrincipal(useOf); used > 0 {
				addCount(name, used, principalShare(total), principal)
			}
		}
		if used, limit := q.memoryUse(s); limit > 0 {
			// Report the lower threshold, from which values are refused, and not the one for leases.
			addBytes(limitMemory, used, valueMemory(limit))
		}
		addBytes(limitData, counts.DataBytes, q.cfg.MaxDataBytes)
		addCount(limitLeases, counts.Leases, q.cfg.MaxLeases, "")
		addTopShare(limitPrincipalLeases, q.cfg.MaxLeases, func(u fsm.Use) int { return u.Leases })
		addCount(limitRequests, counts.Requests, q.cfg.MaxRequests, "")
		addTopShare(limitPrincipalRequests, q.cfg.MaxRequests, func(u fsm.Use) int { return u.Requests })
		lease, waiters := s.LongestQueue()
		addCount(limitQueue, waiters, q.cfg.MaxQueue, lease)
		addCount(limitWaiters, counts.Waiters, q.cfg.MaxWaiters, "")
	})
	addCount(limitWatchers, q.machine.Feed.Watchers(), q.cfg.MaxWatchers, "")
	return list
}
