package lifecycle

import "errors"

// These errors say what became of a request that a node could not serve (P10). Test for them with errors.Is.
var (
	// ErrNoLeader and ErrShuttingDown mean that nothing was applied.
	ErrNoLeader     = errors.New("no leader here")
	ErrShuttingDown = errors.New("node is shutting down")
	// ErrOutcomeUnknown means that the command may have been applied, or may be applied later.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)
