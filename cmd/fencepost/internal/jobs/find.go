package jobs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/lastruns"
	"fencepost/httpapi/wire"
)

const (
	maxJobs         = 100_000 // Find fails if there are more jobs
	pageKeys        = 1000    // how many keys one request lists
	maxSkipped      = 10      // the most skipped keys that Find reports
	concurrentReads = 8
	// maxRereads limits how often a record is read if it keeps changing while its lease is read. After that, the
	// job's state stays "running or failed".
	maxRereads = 3
	// rateLimitBackoff is the backoff after a node has refused a read because of its rate limit.
	rateLimitBackoff = 200 * time.Millisecond
)

// Find returns the jobs whose records' keys begin with prefix, unfinished jobs first. readable lists the prefixes
// that the caller has permission to read. After an error, Find also returns the jobs found so far.
//
// It calls skip for up to maxSkipped keys that are named like a job's record, but hold something else.
func Find(ctx context.Context, c *client.Client, prefix string, readable []string, skip func(key string)) ([]Job, error) {
	prefixes := lastruns.NarrowPrefix(prefix, readable)
	if len(prefixes) == 0 {
		prefixes = []string{prefix} // try anyway: the cluster's refusal names the missing permission
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &search{client: c, readable: readable, cancel: cancel}
	candidates := make(chan Job, pageKeys)
	var reading sync.WaitGroup
	for range concurrentReads {
		reading.Go(func() {
			for job := range candidates {
				s.failOn(s.read(ctx, job))
			}
		})
	}
	var err error
	for _, prefix := range prefixes {
		if err = s.list(ctx, prefix, candidates); err != nil {
			break
		}
	}
	close(candidates)
	reading.Wait()
	s.failOn(err)
	for _, key := range s.skipped {
		skip(key)
	}
	sortUnfinishedFirst(s.jobs)
	return s.jobs, s.err
}

// A search is the state of one Find.
type search struct {
	client   *client.Client
	readable []string
	cancel   context.CancelFunc

	mu      sync.Mutex // guards jobs, err and skipped
	skipped []string
	jobs    []Job
	err     error
}

// failOn stores the search's first error, and cancels the search. It ignores nil.
func (s *search) failOn(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.err == nil {
		s.err = err
		s.cancel()
	}
}

func (s *search) add(job Job) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.jobs) == maxJobs {
		return fmt.Errorf("there are more than %d jobs: give a longer prefix", maxJobs)
	}
	s.jobs = append(s.jobs, job)
	return nil
}

func (s *search) addSkipped(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.skipped) < maxSkipped {
		s.skipped = append(s.skipped, key)
	}
}

// list sends a Job to candidates for each key under prefix that is named like a job's record. It fetches no values.
func (s *search) list(ctx context.Context, prefix string, candidates chan<- Job) error {
	const withValues = false
	for page := (client.Page{Prefix: prefix, Limit: pageKeys}); ; {
		var next string
		keys, err := retryRateLimited(ctx, func() (keys []*client.Key, err error) {
			keys, next, err = s.client.List(ctx, page, withValues)
			return keys, err
		})
		for _, key := range keys {
			if lease, name, ok := lastruns.JobOf(key); ok {
				candidates <- Job{Key: key.Key, Lease: lease, Name: name}
			}
		}
		if err != nil || next == "" {
			return err
		}
		if next <= page.After {
			return fmt.Errorf("list keys: page after %q goes back to %q", page.After, next)
		}
		page.After = next
	}
}

// read reads a candidate's record, and adds the job to the result. It skips a key that was deleted or holds no
// record.
//
// If the record shows an unfinished run, only the lease tells whether that run is still going. But the run may succeed
// and release its lease between our read of the record and our read of the lease. So if the run's token doesn't hold
// the lease, the loop reads the record again. The run has failed only if the record is unchanged.
func (s *search) read(ctx context.Context, job Job) error {
	mayReadLease := slices.ContainsFunc(s.readable, func(prefix string) bool { return strings.HasPrefix(job.Lease, prefix) })
	var lease *wire.Lease         // nil until it has been read
	var versionBeforeLease uint64 // the version of the record that was read before the lease
	for range maxRereads {
		key, err := retryRateLimited(ctx, func() (*client.Key, error) { return s.client.Get(ctx, job.Key) })
		if err != nil {
			return unlessNotFound(err)
		}
		if key.Version != versionBeforeLease {
			lease = nil // the record has changed, so what we read of the lease is outdated
		}
		var ok bool
		// Judge derives the job's state from the record, and from the lease if that is not nil.
		job.Verdict, ok = lastruns.Judge(key.Value, lease)
		if !ok {
			s.addSkipped(job.Key)
			return nil
		}
		// The verdict is final if it has used the lease, if the last run has ended, or if we may not read the lease.
		if lease != nil || !job.MayBeRunning() || !mayReadLease {
			break
		}
		lease, err = s.lease(ctx, job.Lease)
		if err != nil {
			return err
		}
		if verdict, _ := lastruns.Judge(key.Value, lease); verdict.State == lastruns.Running {
			job.Verdict = verdict
			break
		}
		versionBeforeLease = key.Version
	}
	return s.add(job)
}

// lease reads a lease. If the cluster has no record of it, the result is a lease without holders.
func (s *search) lease(ctx context.Context, name string) (*wire.Lease, error) {
	lease, err := retryRateLimited(ctx, func() (*wire.Lease, error) { return s.client.GetLease(ctx, name) })
	if errors.Is(err, client.ErrNotFound) {
		return &wire.Lease{Name: name}, nil
	}
	return lease, err
}

func unlessNotFound(err error) error {
	if errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return err
}

// retryRateLimited calls read, and retries while the node answers 429. A search of many jobs can exceed
// --max-client-rate on its own.
func retryRateLimited[T any](ctx context.Context, read func() (T, error)) (T, error) {
	for {
		result, err := read()
		if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Status != http.StatusTooManyRequests {
			return result, err
		}
		select {
		case <-time.After(rateLimitBackoff):
		case <-ctx.Done():
			return result, err
		}
	}
}
