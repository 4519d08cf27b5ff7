package cluster

import "errors"

// These errors say what became of a request that a node could not serve (P10). Test for them with errors.Is.
var (
	// errNoLeader and errShuttingDown mean that nothing was applied.
	errNoLeader     = errors.New("no leader here")
	errShuttingDown = errors.New("node is shutting down")
	// errOutcomeUnknown means that the command may have been applied, or may be applied later.
	errOutcomeUnknown = errors.New("outcome unknown")
)
