package apidocs

import (
	"net/http"

	"fencepost/httpapi/internal/trunk"
	"fencepost/httpapi/wire"
)

// clusterCalls describes the calls that show and change the cluster's members.
func clusterCalls() []Call {
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    "/v1/cluster",
			ID:      "cluster",
			Tag:     "Cluster",
			Summary: "Status of the cluster",
			Description: "As the leader sees it; without a leader, or with consistency=stale, as the node asked does. " +
				"With consistency=stale and the header Prefer: return=minimal, it only lists the other members and does not probe them, which is cheap enough to poll.",
			Answer: wire.Cluster{
				ClusterID: "6f1d09aa", Leader: "n1", Term: 4, Index: 57, ClockMS: 3600000,
				Nodes: []wire.Node{{Name: "n1", ID: "n1-6f1d", RaftAddr: "10.0.0.1:7101", HTTPAddr: "10.0.0.1:7001", Role: wire.RoleVoter, Leader: true, Healthy: true, AppliedIndex: 57}},
			},
		},
		{
			Method:      http.MethodPost,
			Path:        "/v1/cluster/members",
			ID:          "join",
			Tag:         "Cluster",
			Summary:     "Make a node a member, or correct its record",
			Description: "The member may still be catching up when this is answered. not_eligible: its version is older than the log format that the cluster uses.",
			Request:     wire.JoinRequest{Name: "n4", ID: "n4-09aa", RaftAddr: "10.0.0.4:7101", HTTPAddr: "10.0.0.4:7001", Voter: true},
			Answer:      wire.Joined{Joined: true},
			Problems:    []wire.Code{wire.CodeNameInUse, wire.CodeNotEligible, wire.CodeRemoved, wire.CodeUnproven, wire.CodeWrongCluster},
		},
		{
			Method:  http.MethodDelete,
			Path:    "/v1/cluster/members/{name}",
			ID:      "removeMember",
			Tag:     "Cluster",
			Summary: "End the membership of a node",
			Description: "A leader that is to be removed hands leadership over first. The node stops taking part, says so in /readyz, and joins again only with an empty data directory. " +
				"You can retry it: a 404 then means that the node is removed. With force, the node is removed even if the healthy voters that remain are no majority.",
			Answer:   wire.MemberRemoved{Removed: true, Name: "n3"},
			Problems: []wire.Code{wire.CodeNotFound, wire.CodeLosesQuorum, wire.CodeNotEligible},
		},
		{
			Method:      http.MethodPost,
			Path:        "/v1/cluster/transfer",
			ID:          "transfer",
			Tag:         "Cluster",
			Summary:     "Hand leadership over",
			Description: "Without a target, the voter whose log is most up to date becomes the leader. If you retry such a request after a 504, leadership may move a second time.",
			Request:     wire.TransferRequest{To: "n2"},
			Answer:      wire.Transferred{Leader: "n2"},
			Problems:    []wire.Code{wire.CodeNotFound, wire.CodeNotEligible},
		},
		{
			Method:      http.MethodGet,
			Path:        "/v1/cluster/formation",
			ID:          "formation",
			Tag:         "Cluster",
			Summary:     "What nodes tell each other",
			Description: "Not for clients.",
			Answer:      ContentTypeJSON,
		},
		{
			Method:      http.MethodGet,
			Path:        trunk.Path + "{traffic}",
			ID:          "trunk",
			Tag:         "Cluster",
			Upgrade:     trunk.Protocol,
			Summary:     "Open a connection for forwarded requests",
			Description: "Not for clients.",
		},
	}
}
