// Package peers keeps track of where the other nodes of a cluster answer.
//
// A Client has the connections to their APIs, for all of a node's questions and forwarded requests.
// A Monitor repeats a few checks (checks.go) for as long as the node runs. All else is derived from
// their latest results:
//
//	route.go          where to forward a request if the leader is unknown or can't be reached
//	reach.go          whether the followers reach their leader
//	problems.go       why there is no leader
//	otherclusters.go  whether a member's address belongs to another cluster
//
// No promise rests on these results. A node that is wrongly taken for the leader refuses the request.
package peers
