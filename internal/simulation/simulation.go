// Package simulation is how the simulator looks inside a node.
package simulation

import "github.com/hashicorp/raft"

// An Inspector checks one process of a node. cluster.OpenOn uses the log store as one, if it has these methods.
type Inspector interface {
	// WrapFSM returns the state machine that Raft is given in place of the node's.
	WrapFSM(raft.FSM) raft.FSM
	// Started is called with the node's Raft, before that gets any message.
	Started(*raft.Raft)
}
