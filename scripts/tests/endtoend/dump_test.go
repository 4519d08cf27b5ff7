package endtoend

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster/storage"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdir"
	"fencepost/scripts/testkit/testtools"
)

// dump is what 'debug log' prints.
func dump(t *testing.T, dir string, args ...string) (out, errs string, code int) {
	t.Helper()
	code, out, errs = cli.Run(t, "", append([]string{"debug", "log", "--data-dir", dir}, args...)...)
	return out, errs, code
}

// logInfo is what these tests read of a dump's first line.
type logInfo struct {
	ClusterID                       string `json:"cluster_id"`
	First, Last, Entries, Committed uint64
	Snapshot                        storage.Position
	CurrentTerm                     uint64 `json:"current_term"`
	Node, ID                        string
}

// dumped is the log of a node that was killed.
func dumped(t *testing.T, n *nodes.Node) (info logInfo, entries map[uint64]check.Entry) {
	t.Helper()
	before := testdir.Contents(t, n.Dir)
	out, errs, code := dump(t, n.Dir, "-o", "json")
	if code != cli.ExitDone {
		t.Fatalf("%s: %d %s", n.Name, code, errs)
	}
	text, errs, code := dump(t, n.Dir)
	if code != cli.ExitDone || !strings.Contains(text, "node "+n.Name+" (") {
		t.Fatalf("%s: %d %s%s", n.Name, code, text, errs)
	}
	if after := testdir.Contents(t, n.Dir); after != before {
		t.Fatalf("a dump changed the directory:\n%s\nbefore:\n%s", after, before)
	}
	var first struct{ Info logInfo }
	line, _, _ := strings.Cut(out, "\n")
	if err := json.Unmarshal([]byte(line), &first); err != nil {
		t.Fatal(err)
	}
	list, err := check.ReadEntries(strings.NewReader(out))
	if err != nil {
		t.Fatal(err)
	}
	entries = map[uint64]check.Entry{}
	for _, e := range list {
		entries[e.Index] = e
	}
	return first.Info, entries
}

// The logs of three nodes that were killed agree, and have every acknowledged write
// at the index that its client was told; the nodes go on afterwards.
func TestP9_DumpOfKilledNodes(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	puts, grants := map[uint64]string{}, map[uint64]string{}
	put := func(token uint64, key string) {
		a := c.API.Put(key, token, "of "+key)
		if a.Status != 200 {
			t.Fatalf("put: %s", a)
		}
		puts[a.Number("version")] = key
	}
	for i := range 5 {
		name := fmt.Sprintf("job%d", i)
		token := c.API.Acquire(name, time.Minute)
		grants[token] = name
		for k := range 4 {
			put(token, fmt.Sprintf("%s/%d", name, k))
		}
		if a := c.API.Release(name, token); a.Status != 200 {
			t.Fatalf("release: %s", a)
		}
	}
	// With all members on record nothing but a Tick commits behind this, and it names
	// what the leader has applied.
	poll.Eventually(t, "all members are on record", func() bool {
		known := 0
		for _, m := range c.API.Do("GET", "/v1/cluster", "").List("nodes") {
			if m["http_addr"] != "" && m["role"] == "voter" {
				known++
			}
		}
		return known == 3
	})
	last := c.API.Acquire("held", time.Minute)
	grants[last] = "held"
	poll.Eventually(t, "a Tick follows", func() bool { return c.API.Do("GET", "/v1/cluster", "").Number("index") > last })
	if out, errs, code := dump(t, c.Nodes[0].Dir); code != cli.ExitRefused || out != "" || !strings.Contains(errs, "in use: stop the node first") {
		t.Errorf("a running node: %d %s%s", code, out, errs)
	}
	c.Kill(c.Nodes...)

	infos, logs := make([]logInfo, 3), make([]map[uint64]check.Entry, 3)
	var committed uint64
	for i, n := range c.Nodes {
		infos[i], logs[i] = dumped(t, n)
		committed = max(committed, infos[i].Committed)
		if infos[i].Node != n.Name || infos[i].ClusterID != infos[0].ClusterID || infos[i].First != 1 || infos[i].Last < 35 {
			t.Errorf("%s: %+v", n.Name, infos[i])
		}
	}
	if committed < last {
		t.Errorf("known to be committed up to %d, and %d was acknowledged before a Tick", committed, last)
	}
	for i, log := range logs {
		for index, e := range log {
			o, ok := logs[(i+1)%3][index]
			if !ok {
				continue
			}
			if o.Term != e.Term && index > committed {
				continue // not committed in one of them
			}
			if o.Term != e.Term || !proto.Equal(o.Command, e.Command) {
				t.Errorf("entry %d: %v in one log, %v in another", index, e, o)
			}
		}
	}
	have := func(index uint64, is func(*fsmpb.Command) bool) (nodes int) {
		for _, log := range logs {
			if e, ok := log[index]; ok && e.Command != nil && is(e.Command) {
				nodes++
			}
		}
		return nodes
	}
	for index, key := range puts {
		if n := have(index, func(c *fsmpb.Command) bool {
			writes := c.GetWrites().GetWrites()
			return len(writes) == 1 && writes[0].Ops[0].Key == key && string(writes[0].Ops[0].Value) == "of "+key
		}); n < 2 {
			t.Errorf("%d nodes have the write of %s at %d, where it was acknowledged", n, key, index)
		}
	}
	for index, name := range grants {
		if n := have(index, func(c *fsmpb.Command) bool { return c.GetAcquire().GetName() == name }); n < 2 {
			t.Errorf("%d nodes have the acquisition of %s at %d, its token", n, name, index)
		}
	}

	for _, n := range c.Nodes {
		c.Launch(n)
	}
	c.AwaitReady(c.Nodes...)
	token := c.API.Acquire("after", time.Minute)
	if token <= committed {
		t.Errorf("token %d after a log that is committed up to %d", token, committed)
	}
	put(token, "after")
}
