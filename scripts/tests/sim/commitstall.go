package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
)

// commitStallTrial is the name under which tryCommitStall is counted.
const commitStallTrial = "commits stall for longer than a renewing holder's TTL"

// tryCommitStall stops all commits while nothing else is wrong. A holder that keeps sending renewals
// must keep its lease (P7). It returns false unless the stall has outlasted the TTL.
func (w *world) tryCommitStall(r *rand.Rand) (landed bool) {
	if w.awaitCalm() == nil {
		return false
	}
	c, err := client.New(w.load.urls, client.WithTransport(w.load.reader))
	w.must(err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	grant, err := c.Grant(ctx, "kept/stalled", client.TTL(shortTTL))
	if err != nil {
		return false
	}
	holder := &steadyHolder{w: w, grant: grant}
	stop := holder.start()
	defer stop()
	time.Sleep(between(r, shortRenewal, 2*shortRenewal))

	stall := shortTTL + between(r, 500*time.Millisecond, time.Second)
	how, heal := w.stallCommits(r, stall)
	time.Sleep(stall - shortTTL)
	index := w.liveness.index.Load()
	time.Sleep(shortTTL)
	landed = w.liveness.index.Load() == index
	heal()

	holder.healed.Store(true)
	w.expect(healBound, "a renewal is answered after a stall", func() bool { return holder.kept.Load() || holder.lost.Load() })
	if holder.lost.Load() {
		w.wrong.add(fmt.Sprintf("P7: a renewing holder lost its lease of %s when %s for %s", shortTTL, how, stall))
	}
	return landed
}

// stallCommits stops commits in a random way that the nodes survive for so long.
func (w *world) stallCommits(r *rand.Rand, stall time.Duration) (how string, heal func()) {
	if stall < w.config.DiskBound && r.IntN(4) > 0 {
		for _, h := range w.hosts {
			h.disk.stall()
		}
		return "all disks hung", w.heal
	}
	var links []*link
	for i := range w.hosts {
		links = append(links, w.across(w.hosts[i:i+1], w.hosts[:i])...)
	}
	if r.IntN(3) == 0 {
		for _, l := range links {
			l.cut()
		}
		return "no node reached another", w.heal
	}
	for _, l := range links {
		l.dropEntries.Add(1)
	}
	return "all entries were dropped", func() {
		for _, l := range links {
			l.dropEntries.Add(-1)
		}
	}
}

// A steadyHolder sends renewals to whoever leads. Until the stall is over it waits for each answer, so
// that its lease depends on the cluster clock standing still.
type steadyHolder struct {
	w     *world
	grant *client.Grant

	waiting atomic.Bool // for an answer
	healed  atomic.Bool // the stall is over
	kept    atomic.Bool // a renewal that was sent after that has succeeded
	lost    atomic.Bool
}

func (s *steadyHolder) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; ctx.Err() == nil; rest(ctx, shortRenewal) {
			if s.waiting.Load() && !s.healed.Load() {
				continue
			}
			if leader := s.w.leader(); leader != nil {
				wg.Go(func() { s.renewAt(ctx, leader) })
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

func (s *steadyHolder) renewAt(ctx context.Context, h *host) {
	s.waiting.Store(true)
	defer s.waiting.Store(false)
	healed := s.healed.Load()
	q := s.w.newPost(ctx, h, "/v1/leases/"+s.grant.Name+"/renew", fmt.Sprintf(`{"token":%d}`, s.grant.Token))
	switch status := s.w.load.statusOf(q); {
	case status == http.StatusOK && healed:
		s.kept.Store(true)
	case status == http.StatusConflict:
		s.lost.Store(true)
	}
}
