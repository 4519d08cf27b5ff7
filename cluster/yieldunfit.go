package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// diskLook is how often a node with a full disk looks what it can do.
	diskLook = 250 * time.Millisecond
	// diskRetry is how often it tries to write what found no room.
	diskRetry = time.Second
	// yieldRetry spaces attempts to give leadership away, each twice as long as
	// the one before: while one lasts, nothing is proposed. It is also how often a
	// leader looks again whether another may lead.
	yieldRetry, yieldRetryMax = time.Second, time.Minute
)

// fitness makes a node give way when it should not lead.
type fitness struct {
	cfg       *Config
	transfers *transfers
	unfit     chan struct{} // buffer of one: a certificate expires
}

// tendFitness gives leadership away while the disk is full, or a certificate has expired. Both
// share one goroutine, so that there is one attempt at a time.
//
// When a write to the log fails, Raft gives up leadership by itself. But the journal can take
// writes for a while after the disk has become full, so the node does not wait for that. It goes on
// leading if nobody else can.
func (f *fitness) tendFitness(ctx context.Context, mb *member) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-mb.store.Filled():
		case <-f.unfit:
		}
		f.waitForFitness(ctx, mb)
	}
}

func (f *fitness) waitForFitness(ctx context.Context, mb *member) {
	var retried, yielded time.Time
	var yieldWait time.Duration
	tried := map[string]int{}
	for why := f.transfers.rule.runningOut(); why != ""; why = f.transfers.rule.runningOut() {
		now := time.Now()
		if mb.raft.State() == raft.Leader && now.Sub(yielded) >= yieldWait {
			if f.yield(ctx, mb, why, tried) {
				// Also if it led in between: nodes that know nothing of each other must not
				// pass it round all the time.
				yieldWait = min(2*yieldWait, yieldRetryMax)
			}
			yieldWait, yielded = max(yieldWait, yieldRetry), time.Now()
		}
		if mb.store.Full() != nil && now.Sub(retried) >= diskRetry {
			retried = now
			mb.store.Retry()
		}
		if !await.Sleep(ctx, diskLook) {
			return
		}
	}
}

// yield gives leadership to another node if there is one that may take it; if not, this
// one leads on as well as it can. tried counts what each was asked.
func (f *fitness) yield(ctx context.Context, mb *member, why string, tried map[string]int) (asked bool) {
	ctx, cancel := context.WithTimeout(ctx, 4*f.cfg.Election)
	defer cancel()
	to, ok := f.transfers.successor(ctx, mb, tried)
	if !ok {
		return false
	}
	tried[to.ID]++
	f.cfg.Logger.Warn("this node gives leadership away", "why", why)
	if err := f.transfers.handOverTo(ctx, mb, to); err != nil {
		f.cfg.Logger.Warn("the other node has not taken over", "name", to.Name, "error", err)
	}
	return true
}

// certificateLook is how often a node looks whether its certificates are valid.
const certificateLook = time.Second

// tendCertificates has the files looked at also while nobody connects, and a leader
// know when it has to give way. That is before its Raft connections end, so that it
// costs no election.
func (f *fitness) tendCertificates(ctx context.Context) {
	for await.Sleep(ctx, certificateLook) {
		for _, c := range f.cfg.certificates() {
			c.Look()
		}
		if f.cfg.certificateError() != nil {
			await.Signal(f.unfit)
		}
	}
}
