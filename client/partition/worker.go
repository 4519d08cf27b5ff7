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
	// groupRequests limits the concurrent acquires of a whole group, and separately its concurrent releases.
	// That keeps a group well below the 5,000 waits and watches that a node allows one client. A node may count all
	// workers as one client.
	groupRequests = 1000
	// workerRequests is the same limit for one worker. It equals the number of connections that a client keeps for reuse.
	workerRequests = 64
	// longestWait is the longest wait of one acquire. It is below one second, after which a waiting client would begin
	// to probe whether the node is alive.
	longestWait    = 900 * time.Millisecond
	releaseTimeout = 10 * time.Second
)

// A worker is the state of one call of Run. It runs one task, a goroutine, for each partition of its share.
type worker struct {
	settings
	group group
	work  Func // the application's function

	acquires, releases gate           // semaphores that limit the concurrent acquires and releases of partitions
	failedReleases     atomic.Uint64  // how many releases have failed; a release that waits at the gate watches it
	running            sync.WaitGroup // the tasks' goroutines

	mu    sync.Mutex // guards the fields below
	share share
	tasks map[int]context.CancelFunc // the running tasks, by partition; cancelling asks a task to finish
}

// A share says which partitions a worker should have. The zero share has none.
type share struct {
	*membership          // the worker's slot in the members' lease (lease), and a context that ends with it (ctx)
	workers     int      // how many members the group has
	owners      []uint64 // for each partition, the token of the member that it is assigned to
}

func (s share) has(partition int) bool {
	return s.membership != nil && s.owners[partition] == s.lease.Token()
}

// requestsEach returns how many concurrent acquires, or releases, each worker may have in a group of this size.
func requestsEach(workers int) int { return min(groupRequests/workers, workerRequests) }

func newWorker(g group, s settings, work Func) *worker {
	return &worker{settings: s, group: g, work: work, tasks: make(map[int]context.CancelFunc)}
}

// run joins the group, and joins again whenever the membership ends. It returns nil when ctx is done, or an error that
// no retry can fix. In both cases it first waits for all tasks.
func (w *worker) run(ctx context.Context) (fatal error) {
	defer w.running.Wait()
	w.awaitNewMembers(ctx) // waits until recent joiners prove to be alive, since one may be this worker before a crash
	loop := requestLoop()
	loop.RepeatUntil(ctx, func() bool {
		if ctx.Err() != nil {
			return true
		}
		err := w.participate(ctx)
		if isPermanent(err) && ctx.Err() == nil {
			fatal = err
			return true
		}
		w.warn(ctx, "not a member of the group, joining again", err)
		return false
	})
	return fatal
}

// warn logs a failure, unless ctx is done, which is then the likely cause.
func (w *worker) warn(ctx context.Context, message string, err error, attrs ...any) {
	if ctx.Err() == nil {
		w.log.Warn(message, append(attrs, "error", err)...)
	}
}

// setShare replaces the worker's share. It asks the tasks of partitions that have left the share to finish,
// and starts tasks for the new partitions.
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

// acquireWait returns how long one acquire should wait in a partition's queue. An acquire occupies a slot of the gate
// while it waits. So if other tasks are queued at the gate, the wait is shorter, and a partition whose old owner is
// slow does not delay those that are free.
func (w *worker) acquireWait() time.Duration {
	w.mu.Lock()
	workers := max(w.share.workers, 1)
	w.mu.Unlock()
	if !w.acquires.hasWaiters() {
		return longestWait
	}
	// The group has up to workers*requestsEach acquires in flight. If each waits this long, the group sends about
	// groupRequests acquires a second.
	return min(time.Duration(workers*requestsEach(workers))*time.Second/groupRequests, longestWait)
}

// startTask starts a task for a partition, if the partition is in the worker's share and has no task. If a partition
// returns to the share while its old task is still finishing, that task calls startTask when it is done.
// The caller must hold the mutex.
func (w *worker) startTask(partition int) {
	if !w.share.has(partition) || w.tasks[partition] != nil {
		return
	}
	membershipEnded := w.share.ctx.Err() != nil
	if membershipEnded {
		return
	}
	wanted, cancel := context.WithCancel(w.share.ctx) // is done when the worker no longer wants the partition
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

// release releases a partition's lease, once the gate for releases admits it. If another release has failed meanwhile,
// it only stops renewing the lease. Otherwise thousands of timeouts would add up in an outage.
func (w *worker) release(l *client.Lease) {
	failuresBefore := w.failedReleases.Load()
	w.releases.enter(context.Background())
	defer w.releases.leave()
	if w.failedReleases.Load() == failuresBefore {
		w.releaseNow(l)
		return
	}
	_ = l.Release(call.Abandoned()) // under this special context, Release sends nothing, and the lease ends by its TTL
}

// releaseNow releases a lease without waiting at the gate, and logs a failure. It does so even for a lost lease,
// because after an outage the cluster may still count that lease as held.
func (w *worker) releaseNow(l *client.Lease) {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		w.failedReleases.Add(1)
		w.log.Warn("releasing failed, so the lease ends by its TTL", "lease", l.Name(), "error", err)
	}
}
