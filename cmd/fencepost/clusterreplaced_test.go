package main

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"fencepost/httpapi/wire"
)

func nodeWithStatus(t *testing.T, s wire.Cluster) (url string) {
	return newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/cluster": func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(&s)
	}}).URL
}

func servingStatus(clusterID string, problems ...string) wire.Cluster {
	leader := wire.Node{Name: "n2", Role: wire.RoleVoter, Leader: true, Healthy: true}
	return wire.Cluster{ClusterID: clusterID, Leader: leader.Name, Nodes: []wire.Node{leader}, Problems: problems}
}

func TestStatusAtANodeThatHasStoppedForARecovery(t *testing.T) {
	const problem = "n1: it has stopped, since n3 was recovered"
	down := []wire.Node{{Name: "n1", Role: wire.RoleVoter}}
	urls := map[string]string{
		"stopped":    nodeWithStatus(t, wire.Cluster{ClusterID: "old", ReplacedBy: "new", Nodes: down, Problems: []string{problem}}),
		"serving":    nodeWithStatus(t, servingStatus("old")),
		"informed":   nodeWithStatus(t, servingStatus("old", problem)),
		"leaderless": nodeWithStatus(t, wire.Cluster{ClusterID: "old", Nodes: servingStatus("old").Nodes}),
		"no-quorum":  nodeWithStatus(t, wire.Cluster{ClusterID: "old", Leader: "n2", Nodes: down}),
		"removed":    nodeWithStatus(t, wire.Cluster{ClusterID: "old", Removed: true, Leader: "n2", Nodes: servingStatus("old").Nodes}),
		"new":        nodeWithStatus(t, servingStatus("new")),
		"unrelated":  nodeWithStatus(t, servingStatus("unrelated")),
		"silent":     newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/cluster": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }}).URL,
	}
	const replaced = "REPLACED: some endpoints are nodes of the old cluster old"
	for _, test := range []struct {
		endpoints, cluster, text string
		code                     int
	}{
		{"stopped", "old", "REPLACED: this node", exitUnavailable},
		{"stopped leaderless no-quorum removed unrelated", "old", "REPLACED: this node", exitUnavailable},
		{"stopped serving", "old", "ATTENTION", exitDone},
		{"stopped informed", "old", "ATTENTION", exitDone},
		{"stopped new serving", "old", "ATTENTION", exitDone},
		{"stopped serving silent", "old", "ATTENTION", exitDone},
		{"removed stopped serving", "old", "ATTENTION", exitDone},
		{"stopped new", "new", replaced, exitDone},
		{"stopped leaderless new", "new", replaced, exitDone},
		{"stopped new silent", "new", replaced, exitDone},
		{"stopped new silent silent silent silent silent silent serving", "old", "ATTENTION", exitDone},
	} {
		t.Run(test.endpoints, func(t *testing.T) {
			t.Parallel()
			var endpoints []string
			for name := range strings.FieldsSeq(test.endpoints) {
				endpoints = append(endpoints, urls[name])
			}
			args := []string{"cluster", "status", "--timeout", "20s", "--endpoints", strings.Join(endpoints, ",")}

			code, out, errs := command(t, "", args...)
			if code != test.code || !strings.Contains(out, test.text) || strings.Count(out, "PROBLEM: "+problem) != 1 {
				t.Errorf("exit %d:\n%s%s", code, out, errs)
			}

			code, out, errs = command(t, "", append(args, "-o", "json")...)
			var got wire.Cluster
			want := []string{problem}
			if test.cluster == "new" {
				want = []string{replaced, problem}
			}
			if err := json.Unmarshal([]byte(out), &got); err != nil || code != test.code || got.ClusterID != test.cluster || !slices.Equal(got.Problems, want) {
				t.Errorf("as JSON: exit %d, %v:\n%s%s", code, err, out, errs)
			}
		})
	}
}

func TestAHealthyStatusAsksOneEndpoint(t *testing.T) {
	var asked atomic.Int32
	second := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/cluster": func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(wire.HeaderPrefer) == "" { // the client's own search for members is no status
			asked.Add(1)
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}})

	code, out, errs := command(t, "", "cluster", "status", "--endpoints", nodeWithStatus(t, servingStatus("c"))+","+second.URL)

	if code != exitDone || asked.Load() != 0 {
		t.Errorf("exit %d, after %d questions to the second endpoint:\n%s%s", code, asked.Load(), out, errs)
	}
}
