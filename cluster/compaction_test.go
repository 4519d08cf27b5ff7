package cluster

import (
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/bubble"
)

// snapshotCheck is how often a node checks whether a snapshot is due.
const snapshotCheck = 5 * time.Second

// slowSnapshots take a second for 50 KiB, and say when one begins and is cancelled.
type slowSnapshots struct {
	*raft.InmemSnapshotStore
	began     chan struct{}
	once      sync.Once
	cancelled atomic.Bool
}

type slowSink struct {
	raft.SnapshotSink
	store *slowSnapshots
}

func (s *slowSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	s.once.Do(func() { close(s.began) })
	sink, err := s.InmemSnapshotStore.Create(v, index, term, c, ci, trans)
	return slowSink{sink, s}, err
}

func (k slowSink) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / (50 << 10))
	return k.SnapshotSink.Write(b)
}

func (k slowSink) Cancel() error {
	k.store.cancelled.Store(true)
	return k.SnapshotSink.Cancel()
}

// A snapshot that takes longer than a node has for stopping does not hold up the stop.
func TestP9_AStopCancelsTheRunningSnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		snaps := &slowSnapshots{InmemSnapshotStore: raft.NewInmemSnapshotStore(), began: make(chan struct{})}
		store := &simStore{InmemStore: raft.NewInmemStore()}
		_, trans := raft.NewInmemTransport("n1")
		cfg := DefaultConfig()
		cfg.SmallTokens = true // fake time begins in 2000, which counts as a clock that is not set
		cfg.Name, cfg.HTTPAddr, cfg.RaftAddr, cfg.SnapshotEntries = "n1", "n1:80", "n1", 1
		cfg.Exit = func(why string) { t.Errorf("the node ended itself: %s", why) }
		n, err := OpenOn(cfg, StandIns{ID: "id1", ClusterID: "c1", Voters: map[string]string{"id1": "n1"}, Logs: store, Stable: store, Snapshots: snaps, Transport: trans})
		if err != nil {
			t.Fatal(err)
		}
		for n.lead.ready.term() == 0 {
			time.Sleep(time.Second)
		}
		r, err := n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "a", Holder: "h", TtlMs: 10_000}, AcquireOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 4 { // 2 MiB: 40 s
			op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: fmt.Sprint(i), Value: make([]byte, 500<<10)}
			if _, err := n.Write(t.Context(), time.Now(), &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: r.Outcome.Token}}, Ops: []*fsmpb.WriteOp{op}}); err != nil {
				t.Fatal(err)
			}
		}
		<-snaps.began
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		if !snaps.cancelled.Load() {
			t.Error("the snapshot was not cancelled")
		}
		time.Sleep(time.Minute) // what Raft left on the way times out
	})
}

// failingSnapshots cannot be written to.
type failingSnapshots struct {
	*raft.InmemSnapshotStore
	mu    sync.Mutex // guards what follows
	fails bool
	tries int
}

func (s *failingSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tries++
	if s.fails {
		return nil, pathError("write", syscall.ENOSPC)
	}
	return s.InmemSnapshotStore.Create(v, index, term, c, ci, trans)
}

// renewing is a node on its own that holds a lease, to be used inside bubble.Test. renew makes so many
// entries, one a second.
func renewing(t *testing.T, store *simStore, snaps raft.SnapshotStore) (n *Node, renew func(times int)) {
	t.Helper()
	_, trans := raft.NewInmemTransport("n1")
	cfg := DefaultConfig()
	cfg.SmallTokens = true // fake time begins in 2000, which counts as a clock that is not set
	cfg.Name, cfg.HTTPAddr, cfg.RaftAddr = "n1", "n1:80", "n1"
	cfg.SnapshotEntries, cfg.TrailingEntries, cfg.TrailingBytes = 500, MinTrailingEntries, 1
	cfg.Exit = func(why string) { t.Error(why) }
	n, err := OpenOn(cfg, StandIns{
		ID: "id1", ClusterID: "c1", Voters: map[string]string{"id1": "n1"}, Logs: store, Stable: store, HasRoom: store.hasRoom, Snapshots: snaps, Transport: trans,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		n.Close()
		time.Sleep(time.Minute)
	})
	for n.lead.ready.term() == 0 {
		time.Sleep(time.Second)
	}
	r, err := n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: "a", Holder: "h", TtlMs: 10_000}, AcquireOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return n, func(times int) {
		t.Helper()
		for range times {
			time.Sleep(time.Second)
			if _, err := n.Renew(t.Context(), []*fsmpb.Renewal{{Name: "a", Token: r.Outcome.Token}}, RenewOptions{}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Snapshots that find no room are tried again, ever more rarely, and counted; the log
// grows meanwhile, is measured, and is cut when one is taken.
func TestSnapshotsAreTriedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		snaps := &failingSnapshots{InmemSnapshotStore: raft.NewInmemSnapshotStore(), fails: true}
		n, renew := renewing(t, &simStore{InmemStore: raft.NewInmemStore()}, snaps)
		renew(3600)
		if tries := int(gauge(t, n, "fencepost_snapshots_failed_total")); tries < 30 || tries > 70 || tries != snaps.tries {
			t.Errorf("%d tries in an hour, %d of them counted", snaps.tries, tries)
		}
		if log := gauge(t, n, "fencepost_log_entries"); log < 3600 {
			t.Errorf("the log has %v entries", log)
		}
		snaps.mu.Lock()
		snaps.fails = false
		snaps.mu.Unlock()
		renew(90)
		if log := gauge(t, n, "fencepost_log_entries"); log > 1000 {
			t.Errorf("the log still has %v entries", log)
		}
	})
}

// When the disk is full, a snapshot is taken long before one is due, so that most of the log can go.
func TestAFullDiskMakesTheLogShort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := &simStore{InmemStore: raft.NewInmemStore()}
		n, renew := renewing(t, store, raft.NewInmemSnapshotStore())
		n.cfg.SnapshotEntries, n.cfg.TrailingEntries, n.cfg.TrailingBytes = 1e9, 1e9, 1e9
		renew(1000)
		if log := gauge(t, n, "fencepost_log_entries"); log < 1000 {
			t.Fatalf("the log has %v entries", log)
		}
		full := pathError("write", syscall.ENOSPC)
		store.failing.Store(&full)
		time.Sleep(time.Minute)
		if log := gauge(t, n, "fencepost_log_entries"); log > MinTrailingEntries+10 {
			t.Errorf("the log still has %v entries", log)
		}
	})
}

func TestSnapshotsResumeAsSoonAsTheDiskHasRoom(t *testing.T) {
	inSimOn(t, func(s *sim) { s.change = func(c *Config) { c.SnapshotEntries = 100 } }, func(t *testing.T, s *sim) {
		l := s.leader()
		f := s.followers(l)[0]
		s.sameEverywhere()
		f.store.fails(pathError("write", syscall.ENOSPC))
		l.mustAcquire("db", time.Minute)
		time.Sleep(2 * snapshotCheck)
		whileFull, _ := f.snaps.List()
		f.store.fails(nil)
		if err := l.appendTicks(200).Error(); err != nil || len(whileFull) == 0 {
			t.Fatalf("%d snapshots on the full disk; %v", len(whileFull), err)
		}
		time.Sleep(2 * snapshotCheck)
		if now, _ := f.snaps.List(); now[0].Index == whileFull[0].Index {
			t.Error("no snapshot since the disk has room")
		}
	})
}
