package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/memraft"
)

// maxDrift is by which part of a time a node's clock may be fast or slow.
const maxDrift = 0.05

// host is a machine with a node on it, if it runs: what outlives a crash is the
// disk.
type host struct {
	w    *world
	name string // of the host and the node
	disk *disk

	copyOf string // the name of its node, if that is a copy of another host's

	id       string // changed by replaceMember alone, and read by it, and under change
	replaced int    // how often it has lost its disk
	lost     bool   // it has, and nobody has taken it in yet; guarded by change

	clockUnset atomic.Bool // its wall clock shows the year 2000

	absent atomic.Bool // it is being removed or joins anew, and counts for no majority

	change chan struct{}           // holds one during a start, crash or stop; a mutex would hold up fake time
	up     atomic.Pointer[process] // nil: down
}

// process is one boot of a node.
type process struct {
	node      *cluster.Node
	inspector *inspector
	handler   *httpapi.Handler
	server    *http.Server
	served    chan struct{}
	trans     *raft.InmemTransport
	end       context.CancelFunc // of the transport's messages
	exited    chan string        // buffer of one: why the node wanted to end
	gone      chan struct{}
}

// start boots the node from its disk. Its clock runs fast or slow by up to a
// twentieth, another way at each boot.
func (h *host) start() error {
	h.change <- struct{}{}
	defer func() { <-h.change }()
	if h.up.Load() != nil || h.lost || h.w.over.Load() {
		return nil
	}
	w := h.w
	voters := w.voters
	if h.replaced > 0 {
		voters = nil // it is taken in by the others, or is nobody
	}
	p := &process{served: make(chan struct{}), exited: make(chan string, 1), gone: make(chan struct{})}
	cfg := w.config
	h.address(&cfg)
	cfg.WallClock = h.wallClock
	cfg.Logger = hclog.NewNullLogger()
	if w.opts.Log != nil {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: h.name, Output: w.opts.Log, Level: hclog.Info})
	}
	cfg.Exit = func(why string) {
		select {
		case p.exited <- why:
		default:
		}
	}
	var life context.Context
	life, p.end = context.WithCancel(context.Background())
	_, p.trans = raft.NewInmemTransportWithTimeout(raft.ServerAddress(cfg.RaftAddr), rpcBound)
	rate := 1 + maxDrift*(2*w.float()-1)
	booted := time.Now()
	store := h.disk.mount()
	p.inspector = &inspector{mounted: store, w: w, name: h.name, life: life, readStalls: make(chan time.Duration), compact: make(chan struct{}, 1)}
	nodes := &http.Transport{DialContext: w.lateMessages.dialer(h.name), MaxIdleConnsPerHost: 64, Proxy: w.lateRegistration}
	var err error
	p.node, err = cluster.OpenOn(cfg, cluster.StandIns{
		ID: h.id, ClusterID: "sim", Voters: voters, Logs: p.inspector, Stable: store, HasRoom: store.hasRoom, Snapshots: p.inspector,
		Transport:        &transport{memraft.New(p.trans), w.net, h.name, life, w.lateMessages, p.inspector},
		Peers:            nodes,
		MirrorPieceItems: 1 + int(w.opts.Seed%7),
		Clock:            func() time.Time { return booted.Add(time.Duration(float64(time.Since(booted)) * rate)) },
	})
	if err != nil {
		p.end()
		return fmt.Errorf("start %s: %w", h.name, err)
	}
	p.handler = httpapi.New(p.node, httpapi.Options{Peers: p.node, Version: "sim"})
	p.server = httpapi.NewServer(p.handler)
	p.server.Handler = w.serveTrunks(p.server.Handler)
	l := w.net.listen(h.name)
	go func() {
		defer close(p.served)
		_ = p.server.Serve(l) // ends with Close
	}()
	h.up.Store(p)
	w.connect()
	w.lateMessages.flush(h.name)
	go h.watchExit(p)
	return nil
}

// watchExit takes a node that ends itself for crashed, and boots it again.
func (h *host) watchExit(p *process) {
	select {
	case why := <-p.exited:
		if h.up.Load() != p {
			return // it was crashed, and what it found then is no news
		}
		h.w.exits.add(h.name + ": " + why)
		if h.disk.hangs() == 0 && !exitsForRoom(why) {
			h.w.wrong.add(fmt.Sprintf("%s ended itself, though its disk works: %s", h.name, why))
		}
		if strings.Contains(why, "replica") || strings.Contains(why, "cannot be applied") {
			h.w.wrong.add(fmt.Sprintf("P14 %s ended itself: %s", h.name, why))
		}
		if h.crash() {
			time.Sleep(time.Second)
			h.w.must(h.start())
		}
	case <-p.gone:
	}
}

// crash ends the node as kill -9, or a power cut, does. False: it was down.
func (h *host) crash() bool {
	h.change <- struct{}{}
	defer func() { <-h.change }()
	p := h.up.Swap(nil)
	if p == nil {
		return false
	}
	h.w.net.drop(h.name) // before the disk: what is not written must not be told
	h.disk.crash()
	h.finish(p)
	return true
}

// stop ends the node as SIGTERM does: it hands over leadership first.
func (h *host) stop() bool {
	h.change <- struct{}{}
	defer func() { <-h.change }()
	p := h.up.Swap(nil)
	if p == nil {
		return false
	}
	_ = p.node.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if p.server.Shutdown(ctx) != nil {
		_ = p.server.Close()
	}
	p.handler.Close() // while the network works: trunks and streams answer what they have read, and say farewell
	h.w.net.drop(h.name)
	h.finish(p)
	return true
}

// finish ends what is left of a process that can reach nobody any more.
func (h *host) finish(p *process) {
	h.w.disconnect(p)
	p.end()
	_ = p.server.Close()
	p.handler.Close()
	p.inspector.awaitApplied()
	_ = p.node.Close() // of a crash: what it still writes goes nowhere
	<-p.served
	_ = p.trans.Close()
	close(p.gone)
}

// leads says whether the node says that it leads, and in which term.
func (h *host) leads() (term uint64, ok bool) {
	p := h.up.Load()
	if p == nil {
		return 0, false
	}
	s := p.node.Status()
	return s.Term, s.IsLeader
}

// connect makes all nodes that run reachable for each other, as far as the links
// let them.
func (w *world) connect() {
	w.peersMu.Lock()
	defer w.peersMu.Unlock()
	for _, a := range w.machines() {
		for _, b := range w.machines() {
			if pa, pb := a.up.Load(), b.up.Load(); pa != nil && pb != nil {
				pa.trans.Connect(pb.trans.LocalAddr(), pb.trans)
			}
		}
	}
}

func (w *world) disconnect(p *process) {
	w.peersMu.Lock()
	defer w.peersMu.Unlock()
	p.trans.DisconnectAll()
	for _, other := range w.machines() {
		if o := other.up.Load(); o != nil {
			o.trans.Disconnect(p.trans.LocalAddr())
		}
	}
}

// float is a random number from 0 to 1, of the world's seed.
func (w *world) float() float64 {
	w.rngMu.Lock()
	defer w.rngMu.Unlock()
	return w.rng.Float64()
}

func (w *world) newRand() *rand.Rand {
	w.rngMu.Lock()
	defer w.rngMu.Unlock()
	return rand.New(rand.NewPCG(w.rng.Uint64(), w.rng.Uint64()))
}
