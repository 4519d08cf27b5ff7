package client

import (
	"context"
	"time"
)

const (
	// maxLossesToLog bounds the warnings that queue behind a slow or blocked log. Further ones are dropped.
	maxLossesToLog = 100_000
	// lossLogWait is for how long after a loss Release waits for its warning.
	lossLogWait = time.Second
)

// A lossWarning is a warning about a lost lease that is queued for the log.
type lossWarning struct {
	queued  time.Time
	written chan struct{}
}

// logLoss has a loss logged in the background. The caller has the keeper's mutex, and has not yet closed l.lost.
func (k *keeper) logLoss(l *Lease, cause error) {
	if k.logRunner.backlog(&k.lossesToLog) >= maxLossesToLog {
		return
	}
	l.lossWarning = &lossWarning{queued: time.Now(), written: make(chan struct{})}
	k.logRunner.add(&k.lossesToLog, func() {
		defer close(l.lossWarning.written)
		k.caller.Log.Warn("lease lost", "lease", l.Name(), "token", l.Token(), "error", cause)
	})
}

// awaitLossLogged gives the warning about a loss a moment to be written, since the program may exit next.
// The moment counts from the loss, so the releases of many leases don't each wait for a blocked log.
func (l *Lease) awaitLossLogged(ctx context.Context) {
	select {
	case <-l.lost:
	default:
		return
	}
	warning := l.lossWarning
	if warning == nil {
		return
	}
	select {
	case <-warning.written:
	case <-ctx.Done():
	case <-time.After(lossLogWait - time.Since(warning.queued)):
	}
}
