package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/await"
	"fencepost/fsm"
)

// A Limit is something that a node can run out of. Errors, status and metrics all describe it from here.
type Limit struct {
	Name   string `json:"name"` // the flag that sets it; " per principal" follows for one principal's share
	Unit   string `json:"unit"`
	Remedy string `json:"remedy"` // what to do when it is reached
}

// A Usage is how much of a limit is used on one node.
type Usage struct {
	Limit `json:"limit"`
	Used  uint64 `json:"used"`
	Max   uint64 `json:"max"`
	Full  bool   `json:"full,omitempty"` // requests are refused
	By    string `json:"by,omitempty"`   // the lease, principal or client that uses this much, if each has the limit
	// WarnFrom is the use from which the status warns; 0: 80% of Max.
	WarnFrom uint64 `json:"warn_from,omitempty"`
}

// Usage describes the use of a limit. A maximum of 0 turns a feature off, so it never counts as full.
func (l Limit) Usage(used, most uint64, by string) Usage {
	return Usage{Limit: l, Used: used, Max: most, Full: most > 0 && used >= most, By: by}
}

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

func limitNamed(name string) Limit {
	const (
		leases   = "Release leases (a name counts for ten more minutes), reuse a recent name, or raise --max-leases on all nodes"
		requests = "Wait (a request is remembered for up to ten minutes, or while its lease is held), or raise --max-requests on all nodes"
		half     = ". One principal gets half of it"
	)
	switch name {
	case limitMemory:
		return Limit{name, "bytes", "Delete keys (their leases can still be acquired), release leases, or raise --memory-limit " +
			"(or GOMEMLIMIT, if set) on all nodes. Values are refused at 60% of it, other leases at 75%"}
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

// QuotaError says that something new was refused before the log, because the
// node that leads has no room for it. Nothing has changed.
type QuotaError struct {
	What  string // "leases", "keys", …
	Limit uint64 // in the unit of What: leases, bytes, requests
	name  string // of the limit
}

func (e *QuotaError) Error() string {
	text := fmt.Sprintf("no room for more %s: the limit is %d", e.What, e.Limit)
	if l := limitNamed(e.name); l.Remedy != "" {
		text += " " + l.Unit + ". " + l.Remedy
	}
	return text
}

// QueueFullError says that a request which would have had to wait was refused
// before the log, because too many wait already. Nothing has changed.
type QueueFullError struct {
	Limit int    // of waiters: for one lease, or in all
	name  string // of the limit
}

func (e *QueueFullError) Error() string {
	return (&QuotaError{"waiters", uint64(e.Limit), e.name}).Error()
}

// A refusedValue is the last value that found no room. A large value is refused before its limit is
// used up, so that limit counts as full for a minute, or until data is deleted.
type refusedValue struct {
	limit     string
	at        time.Time
	dataBytes uint64
}

func (r *refusedValue) fills(limit string, dataBytes uint64) bool {
	return r != nil && r.limit == limit && dataBytes >= r.dataBytes && time.Since(r.at) < time.Minute
}

// usages says how much of each limit this node uses.
func (q *quotas) usages() (list []Usage) {
	count := func(name string, used, most int, by string) {
		list = append(list, limitNamed(name).Usage(uint64(used), uint64(most), by))
	}
	q.machine.View(func(s *fsm.State) {
		counts := s.Counts()
		bytes := func(name string, used, most uint64) {
			u := limitNamed(name).Usage(used, most, "")
			u.Full = u.Full || q.refusedValue.Load().fills(name, counts.DataBytes)
			list = append(list, u)
		}
		share := func(name string, all int, of func(fsm.Use) int) {
			if principal, used := s.TopPrincipal(of); used > 0 {
				count(name, used, principalShare(all), principal)
			}
		}
		if used, limit := q.memoryUse(s); limit > 0 {
			bytes(limitMemory, used, valueMemory(limit))
		}
		bytes(limitData, counts.DataBytes, q.cfg.MaxDataBytes)
		count(limitLeases, counts.Leases, q.cfg.MaxLeases, "")
		share(limitPrincipalLeases, q.cfg.MaxLeases, func(u fsm.Use) int { return u.Leases })
		count(limitRequests, counts.Requests, q.cfg.MaxRequests, "")
		share(limitPrincipalRequests, q.cfg.MaxRequests, func(u fsm.Use) int { return u.Requests })
		lease, waiters := s.LongestQueue()
		count(limitQueue, waiters, q.cfg.MaxQueue, lease)
		count(limitWaiters, counts.Waiters, q.cfg.MaxWaiters, "")
	})
	count(limitWatchers, q.machine.Feed.Watchers(), q.cfg.MaxWatchers, "")
	return list
}

// maxReasonBytes bounds the reason for a rejected file, which can have an error in every line.
const maxReasonBytes = 1000

// A Condition is what a node reports about its limits and its files.
type Condition struct {
	Limits []Usage        `json:"limits"`
	Files  []ReloadedFile `json:"files,omitempty"`
	Room   Room           `json:"room"`
	// Problems are for people: a full disk, or certificates that are about to expire.
	Problems []string `json:"problems,omitempty"`
}

// A ReloadedFile is a file, or a set of TLS files, that a node reads again while it runs.
type ReloadedFile struct {
	Use      string `json:"use"`                // permissions, http or raft
	Rejected string `json:"rejected,omitempty"` // why the node can't use what is on disk; "": it does
	// Digest is certs.Digest of the TLS files in use, for 'fencepost init push'. Empty up to version 0.2.0.
	Digest string `json:"digest,omitempty"`
}

// Room decides whether a backup fits on a node. All figures are bytes.
type Room struct {
	MemoryUsed   uint64  `json:"memory_used"`  // without an unfinished restore, which the next one replaces
	MemoryLimit  uint64  `json:"memory_limit"` // as in Config.MemoryUse
	MaxDataBytes uint64  `json:"max_data_bytes"`
	DiskFree     *uint64 `json:"disk_free,omitempty"` // nil: unknown
}

func (q *quotas) condition() *Condition {
	return &Condition{Limits: q.usages(), Files: q.cfg.reloadedFiles(), Room: q.room()}
}

func (c *Config) reloadedFiles() (list []ReloadedFile) {
	add := func(use, digest string, err error) {
		reason := ""
		if err != nil {
			reason = strings.Join(strings.Fields(err.Error()), " ")
		}
		if len(reason) > maxReasonBytes {
			reason = reason[:maxReasonBytes] + "…"
		}
		list = append(list, ReloadedFile{use, strings.ToValidUTF8(reason, "?"), digest})
	}
	if c.PermissionsRejected != nil {
		add("permissions", "", c.PermissionsRejected())
	}
	for _, cert := range c.certificates() {
		add(cert.Use, cert.Digest(), cert.Rejected())
	}
	return list
}

func (q *quotas) room() Room {
	r := Room{DiskFree: q.diskFreeBytes.Load()}
	q.machine.View(func(s *fsm.State) {
		r.MaxDataBytes = q.cfg.MaxDataBytes
		r.MemoryUsed, r.MemoryLimit = q.memoryUse(s)
		r.MemoryUsed -= min(r.MemoryUsed, s.StagedBytes())
	})
	return r
}

// watchDiskSpace measures free space in the background, so that a hung disk does not block the status.
func (q *quotas) watchDiskSpace(ctx context.Context, dir string) {
	for running := true; running; running = await.Sleep(ctx, time.Second) {
		if free, known := backup.DiskFree(dir); known {
			q.diskFreeBytes.Store(&free)
		}
	}
}
