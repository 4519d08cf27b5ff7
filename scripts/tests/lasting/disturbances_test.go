//go:build suite && linux

package lasting

import (
	"net/http"
	"os"
	"slices"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

const (
	// shortTTL is for subjects that acquire their lease again, and so don't mind a loss on a busy machine.
	shortTTL = 3 * time.Second
	// defaultTTL is that of the manual's programs, and of subjects that end with their lease.
	defaultTTL = 10 * time.Second
)

// A disturbance is a passing fault. Each of its functions may be nil.
type disturbance struct {
	name    string
	oneNode bool
	lasts   time.Duration // at least

	begin, end func(*column)
	// These concern one cell: before its subject starts, after begin, and after end.
	prepareCell, beginCell, endCell func(*cell)
	// landed reports whether the subject has met the fault.
	landed func(*cell) bool
}

// disturbances come in threes: faults of nodes, answers of a proxy, and losses of state. A sample has one of each.
func disturbances() []disturbance {
	return []disturbance{
		killed(),
		frozen(),
		silentNode(),
		answered("429", faultproxy.Refuse(wire.CodeTooManyRequests)),
		answered("404", faultproxy.ErrorPage(http.StatusNotFound)),
		answered("502", faultproxy.ErrorPage(http.StatusBadGateway)),
		{name: "released", beginCell: (*cell).forceRelease},
		{name: "restored", begin: (*column).restore, endCell: (*cell).unblock},
		emptied(),
	}
}

// killed also closes the proxies, so that connections are refused.
func killed() disturbance {
	return disturbance{
		name:      "killed",
		lasts:     2 * defaultTTL,
		begin:     func(col *column) { col.cluster.Kill(col.nodes...) },
		beginCell: func(c *cell) { c.proxy.Down() },
		end:       func(col *column) { col.cluster.StartAll() },
		endCell:   func(c *cell) { check(c, c.proxy.Up()) },
	}
}

func frozen() disturbance {
	return disturbance{
		name:   "frozen",
		lasts:  2 * defaultTTL,
		begin:  func(col *column) { col.cluster.Pause(col.nodes...) },
		landed: func(c *cell) bool { return c.awaitsAnswer(faultproxy.Everything) },
		end:    func(col *column) { col.cluster.Resume(col.nodes...) },
	}
}

// silentNode freezes the leader for good. Until then, the subjects can use no other node.
func silentNode() disturbance {
	return disturbance{
		name: "silent",
		prepareCell: func(c *cell) {
			first := c.proxy.Fronts()[0]
			c.fault = c.proxy.Inject(func(x *faultproxy.Exchange) bool { return x.Front != first }, faultproxy.Refuse(wire.CodeNoLeader))
		},
		begin: func(col *column) { col.cluster.Pause(col.nodes[0]) },
		landed: func(c *cell) bool {
			first := c.proxy.Fronts()[0]
			met := c.awaitsAnswer(func(x *faultproxy.Exchange) bool { return x.Front == first })
			if met {
				c.fault.Remove()
			}
			return met
		},
		end: func(col *column) { col.cluster.Forget(col.nodes[0]) },
	}
}

// answered has the proxy answer all requests itself. It cuts those that are open, or a waiter would notice nothing.
func answered(name string, action faultproxy.Action) disturbance {
	const lasts = 3 * time.Second
	return disturbance{
		name: name,
		beginCell: func(c *cell) {
			c.fault = c.proxy.Inject(faultproxy.Everything, action)
			c.proxy.Down()
			check(c, c.proxy.Up())
		},
		landed: func(c *cell) bool {
			hits := slices.DeleteFunc(c.fault.Hits(), isBackground)
			over := len(hits) > 0 && (c.hasEnded() || time.Since(hits[0].Arrived) >= lasts && !c.mustEnd())
			if over {
				c.fault.Remove()
			}
			return over
		},
	}
}

// isBackground matches the requests by which a client only looks after its nodes.
func isBackground(x *faultproxy.Exchange) bool {
	return slices.Contains([]string{"/v1/cluster", "/livez", "/readyz"}, x.URL.Path)
}

// emptied is a node without a volume.
func emptied() disturbance {
	return disturbance{
		name:    "emptied",
		oneNode: true,
		begin: func(col *column) {
			col.cluster.Kill(col.nodes...)
			check(col, os.RemoveAll(col.nodes[0].Dir))
			col.cluster.Launch(col.nodes...)
		},
		end: func(col *column) { col.cluster.AwaitReady(col.nodes...) },
	}
}

// forceRelease releases the lease by its token, as an admin does, whoever holds it.
func (c *cell) forceRelease() {
	poll.Eventually(c, "a holder is released", func() bool {
		released, err := c.column.admin.Release(bounded(c), c.leaseName(), max(c.lease().Token, 1))
		check(c, err)
		return released
	})
}

// unblock spares the cell the long TTL of the suite's own lease.
func (c *cell) unblock() {
	if c.rival != 0 {
		_, err := c.column.admin.Unblock(bounded(c), wire.UnblockRequest{Name: c.leaseName()})
		check(c, err)
	}
}
