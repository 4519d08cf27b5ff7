package sim

import (
	"context"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A network splits. On the leader's side, a copy that was found out has the address of its member.
// On the other side, that member helps to elect another leader.
func TestP9_AReplacedLeaderHasNoMajorityWithACopy(t *testing.T) {
	inQuietWorld(t, Options{Seed: 1}, nil, func(t *testing.T, w *world) {
		w.commit(t)
		w.calm()
		replaced := w.leader()
		third, h := w.others(replaced)[0], w.others(replaced)[1]
		c, _ := w.copyNode(h, copyHost)
		w.startCopy(w.newRand(), h, c)
		w.expectCopy(c)
		c.crash()
		before, _ := c.disk.logs.LastIndex()

		for _, l := range w.across([]*host{replaced, c}, []*host{third, h}) {
			l.cut()
		}
		h.crash()
		w.net.places.move(h.name)
		w.must(h.start())
		w.net.places.set(copyHost, place{address: h.name})
		w.must(c.start())
		// Until the answers that were on their way have arrived, the leader rightly has a majority without the copy.
		time.Sleep(100 * time.Millisecond)

		if reads(t, replaced) {
			t.Error("the leader answers a read with the copy as its majority")
		}
		if grants(t, replaced, "first") {
			t.Error("the leader commits with the copy as its majority")
		}
		w.expect(healBound, "the other side grants the lease", func() bool { return grants(t, third, "second") || grants(t, h, "second") })
		if after, _ := c.disk.logs.LastIndex(); after == before {
			t.Error("the fault did not land: the leader has sent the copy no entries")
		}
		w.expectCopy(c)
	})
}

func reads(t *testing.T, h *host) bool {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := h.up.Load().node.Read(ctx, false, func(*fsm.State) {})
	return err == nil
}

func grants(t *testing.T, h *host, holder string) bool {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	r, err := h.up.Load().node.Acquire(ctx, time.Now(), &fsmpb.Acquire{Name: "db", Holder: holder, TtlMs: 3_600_000}, cluster.AcquireOptions{})
	return err == nil && r.Outcome.Code == fsmpb.Code_CODE_OK
}
