//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fencepost/scripts/cmd/chaos/faults"
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const (
	progressBound = 15 * time.Second // R16: from a heal to the first acknowledgement
	warmUpBound   = 30 * time.Second
	// afterwards is how long the load goes on when all is healed: so that leases have
	// expired and been superseded, also where the faults left no time for it.
	afterwards = 6 * time.Second
	busyBound  = time.Minute // for an attack to find something to attack
)

// A result is what one cluster went through.
type result struct {
	nemesis    *faults.Nemesis
	hits       []judge.Hit
	operations int // exchanges
	acked      int64
	gaps       []time.Duration
	stall      time.Duration // the longest while a healthy majority existed
	verdicts   []*check.Verdict
}

// A run is one cluster under one nemesis.
type run struct {
	*settings
	n        *faults.Nemesis
	dir      string
	r        *rand.Rand
	c        *testbed.Cluster
	attack   faults.Attack
	load     *load.Load
	liveness *judge.Liveness
	e        judge.Evidence
}

// run goes through one cluster's life. An error is not a verdict: it could not be
// carried through.
func (s *settings) run(ctx context.Context, n *faults.Nemesis, number, hits int) (res *result, err error) {
	id := fnv.New64a()
	fmt.Fprint(id, n.Number, number)
	r := &run{settings: s, n: n, dir: filepath.Join(s.work, fmt.Sprintf("%s-%d", n.Name, number)), r: rand.New(rand.NewPCG(s.seed, id.Sum64()))}
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		return nil, err
	}
	// Nodes have users of their own, who must reach their directories in it.
	if err := os.Chmod(r.dir, 0o711); err != nil {
		return nil, err
	}
	config := testbed.Config{Bin: s.bin, Dir: r.dir, Size: s.nodes, Inside: s.inside, Wall: s.wall, Secure: s.secure}
	if r.c, err = testbed.NewCluster(config); err != nil {
		return nil, err
	}
	r.attack = n.Make(rand.New(rand.NewPCG(r.r.Uint64(), r.r.Uint64())))
	if p, ok := r.attack.(faults.Preparer); ok {
		undo, err := p.Prepare(ctx, r.c)
		if undo != nil {
			defer func() { err = errors.Join(err, undo()) }()
		}
		if err != nil {
			return nil, err
		}
	}
	// Whatever happens, no node outlives this.
	defer func() { err = errors.Join(err, r.c.CloseProxies(), r.c.Close()) }()
	return r.live(ctx, hits)
}

func (r *run) live(ctx context.Context, hits int) (*result, error) {
	if r.n.Proxied {
		if err := r.c.AddProxies(r.inside); err != nil {
			return nil, err
		}
	}
	if err := r.c.AddDistance(r.roundTrip); err != nil {
		return nil, err
	}
	if err := r.c.Start(ctx); err != nil {
		return nil, err
	}
	var err error
	if r.load, err = load.Start(r.c, r.r.Uint64(), r.n.Lasts > 0); err != nil {
		return nil, err
	}
	r.liveness = &judge.Liveness{Faults: r.c.Faults, Acked: r.load.Acked, Bound: r.maxStall + r.n.Detection}
	r.c.Outlast = r.liveness.Outlast
	history, err := r.underLoad(ctx, hits)
	if err != nil {
		r.load.Abandon()
		return nil, err
	}
	if err := r.c.Stop(); err != nil {
		return nil, err
	}
	r.e.Entries = make(map[string][]check.Entry)
	for _, n := range r.c.Nodes {
		bounded, cancel := context.WithTimeout(ctx, judge.DumpBound)
		r.e.Entries[n.Name], err = judge.Dump(bounded, r.bin, n)
		cancel()
		if err != nil {
			return nil, err
		}
	}
	return r.judged(history)
}

// underLoad lands the hits, and ends with the load, unless that cannot be.
func (r *run) underLoad(ctx context.Context, hits int) (h *check.History, err error) {
	bounded, cancel := context.WithTimeout(ctx, warmUpBound)
	err = r.load.Progress(bounded, 0)
	cancel()
	r.e.Loaded.From = r.c.Recorder.Now()
	if err == nil {
		err = r.hits(ctx, hits)
	}
	if err == nil {
		err = testbed.Sleep(ctx, afterwards)
	}
	r.e.Loaded.To = r.c.Recorder.Now()
	var own *check.History
	if f, ok := r.attack.(faults.Finisher); ok {
		var errFinish error
		own, errFinish = f.Finish(r.c)
		err = errors.Join(err, errFinish)
	}
	if err != nil {
		return nil, err
	}
	if err := r.load.Stop(); err != nil {
		if len(r.e.Healing) == 0 {
			r.e.Healing = append(r.e.Healing, err.Error())
		}
	}
	h = r.c.Recorder.History()
	if own != nil {
		h.Exchanges = append(h.Exchanges, own.Exchanges...)
		h.Streams = append(h.Streams, own.Streams...)
	}
	slices.SortStableFunc(h.Exchanges, func(a, b *check.Exchange) int { return int(a.Start - b.Start) })
	for i, x := range h.Exchanges {
		if x.ID != i+1 {
			renumbered := *x // others may still look at it
			renumbered.ID = i + 1
			h.Exchanges[i] = &renumbered
		}
	}
	return h, nil
}

// hits lands one after the other, and stops early only if service does not come
// back.
func (r *run) hits(ctx context.Context, hits int) error {
	gap := r.n.Gap
	if gap == 0 {
		gap = time.Second
	}
	began := time.Now()
	for i := range hits {
		if r.n.Lasts > 0 && time.Since(began) >= r.n.Lasts {
			break
		}
		if err := testbed.Sleep(ctx, testbed.Between(r.r, 0, gap)); err != nil {
			return err
		}
		if err := r.c.AwaitOverlaps(ctx); err != nil {
			return err
		}
		h, parts, err := r.hit(ctx)
		if err != nil {
			return fmt.Errorf("hit %d: %w", i+1, err)
		}
		r.say("%s %d of %d: %s: %s%s", r.n.Name, i+1, hits, h.What, h.Evidence, h.Missed)
		if len(parts) == 0 {
			parts = []judge.Hit{h}
		}
		r.e.Hits = append(r.e.Hits, parts...)
		if !r.n.Settle && i+1 < hits {
			continue
		}
		if err := r.settled(ctx, h); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			r.e.Healing = append(r.e.Healing, fmt.Sprintf("after %s: %v", h.What, err))
			return nil
		}
	}
	return nil
}

// hit waits for something to attack.
func (r *run) hit(ctx context.Context) (h judge.Hit, parts []judge.Hit, err error) {
	for end := time.Now().Add(busyBound); ; {
		h, parts, err = faults.StrikeAll(ctx, r.c, r.n, r.attack)
		if !errors.Is(err, testbed.ErrBusy) || time.Now().After(end) {
			return h, parts, err
		}
		if err := testbed.Sleep(ctx, 50*time.Millisecond); err != nil {
			return h, nil, err
		}
	}
}

// settled waits until all nodes are ready and in touch with the leader,
// and something that began after the heal was acknowledged.
func (r *run) settled(ctx context.Context, h judge.Hit) error {
	bounded, cancel := context.WithTimeout(ctx, progressBound)
	defer cancel()
	if err := r.load.Progress(bounded, h.Healed); err != nil {
		return err
	}
	if err := r.c.Whole(ctx); err != nil {
		return err
	}
	if err := r.c.Voters(ctx); err != nil {
		return err
	}
	r.c.Faults.Recovered()
	return nil
}

// judged writes the evidence down, and has it judged.
func (r *run) judged(h *check.History) (*result, error) {
	r.e.Ended = r.c.Crashes()
	r.e.History, r.e.Dir, r.e.FirstRestore = h, r.dir, r.c.FirstRestore.Load()
	r.e.Calls, r.e.Failed = int(r.load.Calls.Load()), r.load.Failed
	r.e.Kept, r.e.Lost = int(r.load.Kept.Load()), r.load.Lost
	if err := r.write(); err != nil {
		return nil, err
	}
	res := &result{nemesis: r.n, hits: r.e.Hits, operations: len(h.Exchanges), acked: r.load.Acked.Count.Load(), gaps: judge.Gaps(h, r.e.Hits)}
	bound := time.Duration(0)
	if r.n.Name == "kill-leader" {
		bound = r.maxOutage
	}
	live, stall := r.liveness.Judge(h, r.e.Hits, r.e.Loaded)
	res.verdicts, res.stall = append(judge.Verdicts(&r.e, bound), live), stall
	res.verdicts = append(res.verdicts, r.load.Verdicts(h)...)
	if r.secure {
		res.verdicts = append(res.verdicts, judge.Denials(h))
	}
	if w, ok := r.attack.(faults.Witness); ok {
		res.verdicts = append(res.verdicts, w.Verdicts(&r.e)...)
	}
	return res, nil
}
