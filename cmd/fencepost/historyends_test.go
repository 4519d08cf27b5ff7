package main

import (
	"net/http"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
)

func TestHistoryTellsEndsAndReasonsApart(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a node")
	}
	t.Parallel()
	c := historyCluster{nodes.Prepare(t, nodes.Config{Program: build(t), Count: 1, Permissions: true, Flags: nodes.StableFlags()}), t}
	principal := func(name string, flags ...string) string {
		token, err := c.AddPrincipal(name, flags...)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	jobs, admin := principal("jobs", "--acquire", "", "--write", "", "--read", "", "--watch", ""), principal("boss", "--admin", "--acquire", "")
	keyReader, keyWatcher := principal("reader", "--read", "report"), principal("watcher", "--watch", "report")
	c.StartAll()
	n := c.Nodes[0]

	const lease = "db\u202e" // it would turn the rest of a line around
	var token string
	for _, turn := range []struct{ holder, by, endedBy string }{{"leaves", jobs, jobs}, {"admin", admin, admin}, {"stuck", jobs, admin}} {
		token = c.run(turn.by, n, 0, "acquire", lease, "--holder", turn.holder, "--ttl", "1h", "-o", "token")
		if turn.by == jobs {
			c.run(jobs, n, 0, "kv", "put", "report", "x", "--token", token)
		}
		c.run(turn.endedBy, n, 0, "release", lease, "--token", token)
	}
	c.run(jobs, n, exitRefused, "kv", "put", "report", "late", "--token", token)
	c.expect(c.run(jobs, n, 0, "history", lease), `leaves .* released\n`, `admin .* released\n`, `stuck .* forced\n`, "!\u202e")
	c.expect(c.run(jobs, n, 0, "watch", "--no-follow"), `refused +report .*"stuck", of lease db\\u202e`, "!\u202e")
	c.expect(c.run(keyWatcher, n, 0, "history", "report"), "stuck .* report")
	c.expect(c.run(keyReader, n, 0, "history", "report"), "jobs +report", "!stuck")

	own := c.run(jobs, n, 0, "acquire", "own", "--ttl", "1h", "-o", "token")
	c.run(jobs, n, exitRefused, "kv", "put", "report", "x", "--token", own)
	c.run(jobs, n, exitRefused, "kv", "put", "new", "x", "--token", own, "--lease", "other")
	c.expect(c.run(jobs, n, 0, "history", "own"), "report +the key belongs to another lease", "new +the token is of the wrong lease")
	if events, err := n.Get(t.Context(), "/v1/watch?follow=false&prefix=own&since=0001-01-01"); !strings.Contains(string(events), "granted") {
		t.Errorf("since the year 1: %s, %v", events, err)
	}

	for _, call := range [][2]string{{"LOCK", `{"ID":"1","Who":"leaves"}`}, {"UNLOCK", `{"ID":"1"}`}, {"LOCK", `{"ID":"2","Who":"stuck"}`}, {"UNLOCK", ""}} {
		req, err := http.NewRequestWithContext(t.Context(), call[0], n.URL()+"/tf/net", strings.NewReader(call[1]))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+jobs)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			t.Fatalf("%v: %s", call, resp.Status)
		}
	}
	c.expect(c.run(jobs, n, 0, "history", "tf/net"), `leaves .* released\n`, `stuck .* forced\n`)
}
