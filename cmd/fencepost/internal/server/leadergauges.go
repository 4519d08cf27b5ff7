package server

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"fencepost/cluster"
)

// leaderGauges lists the gauges that hashicorp/raft updates only while the node is the leader.
var leaderGauges = []string{
	"fencepost_raft_peers",
	"fencepost_raft_commitNumLogs",
	"fencepost_raft_leader_dispatchNumLogs",
	"fencepost_raft_leader_oldestLogAge",
}

// withoutLeaderGaugesOnFollower returns a gatherer that omits leaderGauges while the node is not the leader. Otherwise
// a former leader would keep reporting their last values.
func withoutLeaderGaugesOnFollower(all prometheus.Gatherer, node *cluster.Node) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := all.Gather()
		if node.Status().IsLeader {
			return families, err
		}
		isStale := func(family *dto.MetricFamily) bool { return slices.Contains(leaderGauges, family.GetName()) }
		return slices.DeleteFunc(families, isStale), err
	})
}
