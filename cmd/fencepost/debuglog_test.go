package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster/storage"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdir"
)

// dump is what 'debug log' prints.
func dump(t *testing.T, dir string, args ...string) (out, errs string, code int) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	code = run(t.Context(), append([]string{"debug", "log", "--data-dir", dir}, args...), strings.NewReader(""), &stdout, &stderr)
	return stdout.String(), stderr.String(), code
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
func dumped(t *testing.T, n *process) (info logInfo, entries map[uint64]check.Entry) {
	t.Helper()
	before := testdir.Contents(t, n.dir)
	out, errs, code := dump(t, n.dir, "-o", "json")
	if code != exitDone {
		t.Fatalf("%s: %d %s", n.name, code, errs)
	}
	text, errs, code := dump(t, n.dir)
	if code != exitDone || !strings.Contains(text, "node "+n.name+" (") {
		t.Fatalf("%s: %d %s%s", n.name, code, text, errs)
	}
	if after := testdir.Contents(t, n.dir); after != before {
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
	c := startProcesses(t, 3)
	puts, grants := map[uint64]string{}, map[uint64]string{}
	put := func(token uint64, key string) {
		a := c.put(key, token, "of "+key)
		if a.status != 200 {
			t.Fatalf("put: %s", a)
		}
		puts[a.number("version")] = key
	}
	for i := range 5 {
		name := fmt.Sprintf("job%d", i)
		token := c.mustAcquire(name, time.Minute)
		grants[token] = name
		for k := range 4 {
			put(token, fmt.Sprintf("%s/%d", name, k))
		}
		if a := c.release(name, token); a.status != 200 {
			t.Fatalf("release: %s", a)
		}
	}
	// With all members on record nothing but a Tick commits behind this, and it names
	// what the leader has applied.
	poll.Eventually(t, "all members are on record", func() bool {
		known := 0
		for _, m := range c.mustDo("GET", "/v1/cluster", "").list("nodes") {
			if m["http_addr"] != "" && m["role"] == "voter" {
				known++
			}
		}
		return known == 3
	})
	last := c.mustAcquire("held", time.Minute)
	grants[last] = "held"
	poll.Eventually(t, "a Tick follows", func() bool { return c.mustDo("GET", "/v1/cluster", "").number("index") > last })
	if out, errs, code := dump(t, c.nodes[0].dir); code != exitRefused || out != "" || !strings.Contains(errs, "in use: stop the node first") {
		t.Errorf("a running node: %d %s%s", code, out, errs)
	}
	c.kill(c.nodes...)

	infos, logs := make([]logInfo, 3), make([]map[uint64]check.Entry, 3)
	var committed uint64
	for i, n := range c.nodes {
		infos[i], logs[i] = dumped(t, n)
		committed = max(committed, infos[i].Committed)
		if infos[i].Node != n.name || infos[i].ClusterID != infos[0].ClusterID || infos[i].First != 1 || infos[i].Last < 35 {
			t.Errorf("%s: %+v", n.name, infos[i])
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

	for _, n := range c.nodes {
		c.start(n)
	}
	c.awaitReady(c.nodes...)
	token := c.mustAcquire("after", time.Minute)
	if token <= committed {
		t.Errorf("token %d after a log that is committed up to %d", token, committed)
	}
	put(token, "after")
}

func TestDebugLogRefuses(t *testing.T) {
	if code, _, errs := command(t, "", "debug", "log"); code != exitUsage || !strings.Contains(errs, "--data-dir is missing") {
		t.Errorf("no directory: %d %s", code, errs)
	}
	if _, errs, code := dump(t, t.TempDir(), "--from", "3", "--to", "2"); code != exitUsage || !strings.Contains(errs, "--from 3 is after --to 2") {
		t.Errorf("an empty range: %d %s", code, errs)
	}
	if out, errs, code := dump(t, t.TempDir(), "-o", "json"); code != exitRefused || out != "" || !strings.Contains(errs, "no data directory of a node") {
		t.Errorf("an empty directory: %d %s%s", code, out, errs)
	}
}
