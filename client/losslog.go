package client

import (
	"context"
	"time"
)

// This file logs the warning "lease lost". It does so in the background, because a loss is detected under the
// mutex of the keeper, which renews all of the client's leases, and the application's logger may block.
// k.logRunner calls the functions in the queue k.lossesToLog, one at a time, in a goroutine.

const (
	// maxLossesToLog bounds the warnings that queue behind a slow or blocked log. Further ones are dropped.
	maxLossesToLog = 100_000
	// lossLogWait is how long Release waits at most for the warning to be logged, counted from the loss.
	lossLogWait = time.Second
)

// A lossWarning is a warning about a lost lease that is queued for the log.
type lossWarning struct {
	queued  time.Time     // when the lease was lost
	written chan struct{} // is closed once the warning has been logged
}

// logLoss queues the warning about a lost lease. The caller must hold the keeper's mutex, and must close l.lost only
// afterwards, because awaitLossLogged reads l.lossWarning without the mutex.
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

// awaitLossLogged waits briefly until the warning about a lost lease is logged, because the program may exit right
// after Release. It returns immediately if the lease was not lost. The timeout counts from the loss, so that
// the releases of many leases don't each wait the full time for a blocked log.
func (l *Lease) awaitLossLogged(ctx context.Context) {
	select {
	case <-l.lost: // this channel is closed when the lease is lost
	default:
		return
	}
	warning := l.lossWarning
	if warning == nil { // the queue was full, so the warning was dropped
		return
	}
	select {
	case <-warning.written:
	case <-ctx.Done():
	case <-time.After(lossLogWait - time.Since(warning.queued)):
	}
}
