package sim

import (
	"context"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
)

// mirrorClients are what the load mirrors. The slow ones hold the nodes' views, and skip states.
func mirrorClients() []check.Mirror {
	return []check.Mirror{
		{Client: "m1", Prefix: keyOf(leaseName(1))},
		{Client: "m2", Prefix: "job/", Kind: wire.WatchLease, Pause: 40 * time.Millisecond},
		{Client: "m3", Pause: 100 * time.Millisecond},
	}
}

func (l *load) startMirrors() {
	for i, template := range mirrorClients() {
		l.wg.Go(func() { l.mirror(template, i) })
	}
}

// mirror follows a mirror at one node, and at the next when it ends.
func (l *load) mirror(template check.Mirror, first int) {
	rt := l.transport(template.Client)
	for i := first; l.ctx.Err() == nil; i++ {
		ctx, cancel := context.WithTimeout(l.ctx, 20*time.Second) // and cut it now and then
		l.w.rec.FollowMirror(ctx, rt, l.urls[i%len(l.urls)], new(template))
		cancel()
		rest(l.ctx, 100*time.Millisecond)
	}
}

// mirrorsKeptUp demands that the mirror of all leases has reached an index that was told watchBound before the end. The
// others may be idle, or slower than that.
func mirrorsKeptUp(mirrors []*check.Mirror, index uint64) *check.Verdict {
	v := &check.Verdict{Name: "P17 a mirror reaches the newest state"}
	reached, severalEvents := uint64(0), 0
	for _, m := range mirrors {
		if n := len(m.Copies); n > 0 && m.Client == "m2" {
			reached = max(reached, m.Copies[n-1].Index)
		}
		severalEvents += max(0, m.Events-len(m.Copies))
	}
	if reached < index {
		v.Find("it has come to index %d, %s after %d was told", reached, watchBound, index)
	}
	v.Count("%d events in the middle of a step", severalEvents)
	return v
}
