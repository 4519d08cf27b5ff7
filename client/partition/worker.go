package partition

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
	"fencepost/client/internal/call"
)

const (
	// groupRequests bounds the acquires that a whole group has open, and likewise its releases.
	// All workers may be one client to a node, which allows that 5,000 waits and watches.
	groupRequests = 1000
	// workerRequests is how many connections the client keeps for reuse.
	workerRequests = 64
	// longestWait is below the second after which the client probes the node.
	longestWait    = 900 * time.Millisecond
	releaseTimeout = 10 * time.Second
)

// A worker is one call of Run.
type worker struct {
	settings
	group group
	work  Func

	acquires, releases gate
	failedReleases     atomic.Uint64
	running            sync.WaitGroup

	mu    sync.Mutex // guards what follows
	share share
	tasks map[int]context.CancelFunc // by partition; cancelling asks the task to end
}

// A share says which partitions a worker should have. The zero share has none.
type share struct {
	*membership
	workers int
	owners  []uint64 // by partition, the token of a member
}

func (s share) has(partition int) bool {
	return s.membership != nil && s.owners[partition] == s.lease.Token()
}

// requestsEach is one worker's part of groupRequests.
func requestsEach(workers int) int { return min(groupRequests/workers, workerRequests) }

func newWorker(g group, s settings, work Func) *worker {
	return &worker{settings: s, group: g, work: work, tasks: make(map[int]context.CancelFunc)}
}

// run joins the group again and again, until ctx ends or an error is permanent.
func (w *worker) run(ctx context.Context) (fatal error) {
	defer w.running.Wait()
	w.awaitNewMembers(ctx)
	loop := requestLoop()
	loop.Until(ctx, func() bool {
		if ctx.Err() != nil {
			return true
		}
		err := w.participate(ctx)
		if permanent(err) && ctx.Err() == nil {
			fatal = err
			return true
		}
		w.warn(ctx, "not a member of the group, joining again", err)
		return false
	})
	return fatal
}

// warn logs a failure, unless the end of ctx has caused it.
func (w *worker) warn(ctx context.Context, message string, err error, attrs ...any) {
	if ctx.Err() == nil {
		w.log.Warn(message, append(attrs, "error", err)...)
	}
}

// setShare starts a task for each partition that is new, and asks the others' tasks to end.
func (w *worker) setShare(s share) {
	if s.workers > 0 {
		w.acquires.setLimit(requestsEach(s.workers))
		w.releases.setLimit(requestsEach(s.workers))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.share = s
	for partition, cancel := range w.tasks {
		if !s.has(partition) {
			cancel()
		}
	}
	for partition := range s.owners {
		w.startTask(partition)
	}
}

// acquireWait is how long an acquire stays in a partition's queue. If other partitions wait for
// their turn, it is short, so that a slow owner doesn't hold up those that are free. The whole
// group then sends about groupRequests a second.
func (w *worker) acquireWait() time.Duration {
	w.mu.Lock()
	workers := max(w.share.workers, 1)
	w.mu.Unlock()
	if !w.acquires.hasWaiters() {
		return longestWait
	}
	return min(time.Duration(workers*requestsEach(workers))*time.Second/groupRequests, longestWait)
}

// startTask starts a task if the partition is ours and has none. A partition that comes back while
// its last task still finishes gets the next one when that ends. The caller has the mutex.
func (w *worker) startTask(partition int) {
	if !w.share.has(partition) || w.tasks[partition] != nil || w.share.ctx.Err() != nil {
		return
	}
	wanted, cancel := context.WithCancel(w.share.ctx)
	w.tasks[partition] = cancel
	t := task{w, partition, w.share.membership}
	w.running.Go(func() {
		t.run(wanted)
		cancel()
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.tasks, partition)
		w.startTask(partition)
	})
}

// release releases a partition's lease, in its turn. Once a release has failed, those that were
// waiting only stop renewing. Otherwise thousands of timeouts would add up in an outage.
func (w *worker) release(l *client.Lease) {
	failuresBefore := w.failedReleases.Load()
	w.releases.enter(context.Background())
	defer w.releases.leave()
	if w.failedReleases.Load() == failuresBefore {
		w.releaseNow(l)
		return
	}
	_ = l.Release(call.Abandoned()) // sends nothing, and the lease ends by its TTL
}

// releaseNow also releases a lost lease, which the cluster may still count as held after an outage.
func (w *worker) releaseNow(l *client.Lease) {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		w.failedReleases.Add(1)
		w.log.Warn("releasing failed, so the lease ends by its TTL", "lease", l.Name(), "error", err)
	}
}
