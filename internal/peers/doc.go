// Package peers keeps track of where the other nodes of a cluster (this node's peers) can be reached.
//
// A Client holds the connections to the peers' HTTP APIs, both for this node's own requests and for those that it
// forwards. A Monitor repeats a few checks (checks.go) for as long as the node runs. Their latest results are its
// findings, from which these files derive their answers:
//
//	route.go          where to forward a request if the leader is unknown or can't be reached
//	reach.go          whether the followers reach their leader
//	problems.go       why there is no leader
//	otherclusters.go  whether a member's address belongs to another cluster
//
// Each node has two addresses: the URL of its API, and its Raft address. An address is "recorded" if it comes from the
// replicated state or Raft's configuration, and "advertised" if the node itself reports it. The two differ after a
// node has moved. A follower is "cut off" if it knows no leader whose recorded URL answers. It then looks for a
// "detour": another URL of the leader, or a "relay", which is a peer that forwards requests to the leader.
//
// No promise depends on these results: a node that is mistaken for the leader refuses the request.
package peers
