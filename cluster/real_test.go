package cluster

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// realCluster runs three nodes in this process on real disks and loopback
// connections, and returns the leader.
func realCluster(t testing.TB) *Node {
	t.Helper()
	servers, cfgs := make([]datadir.Server, 3), make([]Config, 3)
	for i, addr := range freeAddrs(t, 3) {
		cfg := DefaultConfig()
		cfg.Name, cfg.DataDir, cfg.HTTPAddr = fmt.Sprintf("n%d", i+1), t.TempDir(), "127.0.0.1:1"
		cfg.RaftAddr, cfg.Peers, cfg.Expect = addr, []string{"http://127.0.0.1:1"}, 1
		cfg.Exit = func(why string) { t.Errorf("a node ended itself: %s", why) }
		cfgs[i], servers[i] = cfg, datadir.Server{ID: "id-" + cfg.Name, Addr: addr}
	}
	var nodes []*Node
	for i, cfg := range cfgs {
		d, err := datadir.Open(cfg.DataDir)
		if err != nil {
			t.Fatal(err)
		}
		id := datadir.Identity{Version: datadir.Version, Name: cfg.Name, ID: servers[i].ID, ClusterID: fmt.Sprintf("%032d", 7), Bootstrap: servers}
		if err := d.Save(id); err != nil {
			t.Fatal(err)
		}
		d.Close()
		n, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, n)
		t.Cleanup(func() {
			if err := n.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		})
	}
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for _, n := range nodes {
			if n.lead.ready.term() != 0 {
				return n
			}
		}
	}
	t.Fatal("no leader in 20 s")
	return nil
}

func freeAddrs(t testing.TB, count int) (addrs []string) {
	t.Helper()
	for _, port := range testtools.Ports(t, count) {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port))
	}
	return addrs
}

// BenchmarkCommit is what a proposal costs without HTTP: three nodes in this
// process, real disks, 64 proposers.
func BenchmarkCommit(b *testing.B) {
	n := realCluster(b)
	g, err := n.Acquire(b.Context(), time.Now(), &fsmpb.Acquire{Name: "a", Holder: "h", TtlMs: 3600_000}, AcquireOptions{})
	if err != nil {
		b.Fatal(err)
	}
	var seq atomic.Int64
	b.SetParallelism(32)
	b.RunParallel(func(pb *testing.PB) {
		key, value := fmt.Sprintf("k%d", seq.Add(1)), make([]byte, 256)
		for pb.Next() {
			r, err := n.Write(b.Context(), time.Now(), &fsmpb.Write{
				Tokens:  []*fsmpb.LeaseToken{{Token: g.Outcome.Token}},
				Ops:     []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: value}},
				Request: &fsmpb.Request{Key: fmt.Sprint(seq.Add(1)), Path: key, UntilMs: n.Status().ClockMS + fsm.KeepExpiringKeyMS},
			})
			if err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
				b.Fatal(r.Outcome, err)
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commits/s")
}

// BenchmarkRead is what a linearizable read costs without HTTP, at 64 readers.
func BenchmarkRead(b *testing.B) {
	n := realCluster(b)
	b.SetParallelism(32)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := n.Read(b.Context(), false, func(*fsm.State) {}); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// startAlone starts a node in a directory that makes it the only voter, on real
// disks, and waits until it leads.
func startAlone(t *testing.T, dir, name string) *Node {
	t.Helper()
	cfg := DefaultConfig()
	cfg.Name, cfg.DataDir, cfg.HTTPAddr = name, dir, "127.0.0.1:1"
	cfg.RaftAddr, cfg.Peers, cfg.Expect = freeAddrs(t, 1)[0], []string{"http://127.0.0.1:1"}, 1
	cfg.Exit = func(why string) { t.Errorf("the node ended itself: %s", why) }
	n, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	poll.Eventually(t, "it leads", func() bool { return n.lead.ready.term() != 0 })
	return n
}
