package endtoend

import (
	"fmt"
	"iter"
	"net/http"
	"os"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/cputime"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// These benchmarks measure the processor time that mirrors cost. Each compares two lone nodes, which take turns, so
// that changes in the machine's speed affect both alike.

// A meteredNode is a lone node with a writer, and adds up what its turns have cost.
type meteredNode struct {
	cluster              *nodes.TestCluster
	api                  *client.Client
	token                uint64
	puts                 int
	nodeTime, clientTime time.Duration
}

func startMeteredNode(b *testing.B, flags ...string) *meteredNode {
	cluster := testtools.StartNodes(b, 1, flags...)
	api, err := client.New(cluster.URLs())
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { api.Close() })
	return &meteredNode{cluster: cluster, api: api, token: cluster.API.Acquire("writer", time.Hour)}
}

// turn repeats a put of the key, and calls afterPut with each new version.
func (n *meteredNode) turn(b *testing.B, duration time.Duration, key string, afterPut func(version uint64)) {
	pid := n.cluster.Nodes[0].PID()
	nodeBefore := cputime.Of(pid)
	clientBefore := cputime.Of(os.Getpid())
	value := make([]byte, 256)
	for began := time.Now(); time.Since(began) < duration; n.puts++ {
		written, err := n.api.Put(b.Context(), key, value, client.Write{Token: n.token})
		if err != nil {
			b.Fatal(err)
		}
		afterPut(written.Version)
	}
	n.nodeTime += cputime.Of(pid) - nodeBefore
	n.clientTime += cputime.Of(os.Getpid()) - clientBefore
}

func (n *meteredNode) microsPerPut(used time.Duration) float64 {
	return float64(used.Microseconds()) / float64(n.puts)
}

// coresAtRest returns the part of a core that the node uses without any puts.
func (n *meteredNode) coresAtRest(duration time.Duration) float64 {
	pid := n.cluster.Nodes[0].PID()
	before := cputime.Of(pid)
	time.Sleep(duration)
	return float64(cputime.Of(pid)-before) / float64(duration)
}

// The node's time includes the heartbeats that it sends to the idle watches and mirrors. What those cost at rest is
// reported, too.
func BenchmarkPutBesideIdleMirrors(b *testing.B) {
	const (
		idle = 10_000          // half are watches, and half are mirrors
		turn = 3 * time.Second // so that each turn has one heartbeat of each mirror
	)
	alone := startMeteredNode(b)
	beside := startMeteredNode(b, "--max-client-open", fmt.Sprint(idle))
	web := &http.Client{Transport: new(http.Transport)}
	for i := range idle {
		route := []string{"watch", "mirror"}[i%2]
		response, err := web.Get(fmt.Sprintf("%s/v1/%s?prefix=idle/%d/", beside.cluster.Nodes[0].URL(), route, i))
		if err != nil {
			b.Fatal(err)
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			b.Fatalf("%s %d was refused with %s", route, i, response.Status)
		}
	}

	for b.Loop() {
		alone.turn(b, turn, "busy/key", func(uint64) {})
		beside.turn(b, turn, "busy/key", func(uint64) {})
	}

	b.ReportMetric(beside.coresAtRest(10*time.Second), "cores-at-rest")
	b.ReportMetric(beside.nodeTime.Seconds()/(float64(b.N)*turn.Seconds()), "cores-with-puts")
	if open := beside.cluster.API.Metric(beside.cluster.Nodes[0], "fencepost_watchers"); open != idle {
		b.Fatalf("%d watches and mirrors are still open, want %d", open, idle)
	}
	b.ReportMetric(alone.microsPerPut(alone.nodeTime), "µs/put-alone")
	b.ReportMetric(beside.microsPerPut(beside.nodeTime), "µs/put-beside")
	b.ReportMetric(beside.microsPerPut(beside.nodeTime)/alone.microsPerPut(alone.nodeTime), "ratio")
}

// Each put waits until a Go client's mirror has yielded it. The times of the node and the client include the put.
func BenchmarkOneChangeInAMirror(b *testing.B) {
	sizes := []int{1000, 10_000}
	metered := map[int]*meteredNode{}
	awaitView := map[int]func(version uint64){}
	for _, keys := range sizes {
		n := startMeteredNode(b)
		n.cluster.API.FillKeys(n.token, "mirrored/", keys)
		next, stop := iter.Pull2(n.api.Mirror(b.Context(), "mirrored/"))
		defer stop()
		metered[keys] = n
		awaitView[keys] = func(version uint64) {
			view, err, _ := next()
			if err != nil {
				b.Fatal(err)
			}
			if got := view.Keys["mirrored/0"].Version; got < version || len(view.Keys) != keys {
				b.Fatalf("got version %d among %d keys, want %d among %d", got, len(view.Keys), version, keys)
			}
		}
		awaitView[keys](0)
	}

	for b.Loop() {
		for _, keys := range sizes {
			metered[keys].turn(b, time.Second, "mirrored/0", awaitView[keys])
		}
	}

	for keys, n := range metered {
		b.ReportMetric(n.microsPerPut(n.nodeTime), fmt.Sprint("node-µs/change-of-", keys))
		b.ReportMetric(n.microsPerPut(n.clientTime), fmt.Sprint("client-µs/change-of-", keys))
	}
}
