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
	maxJobs    = 100_000
	pageKeys   = 1000
	maxSkipped = 10
	// readers is how many records are read at once.
	readers = 8
	// maxRereads is how often a record may change while its lease is read, before the state is left open.
	maxRereads = 3
	// ratePause is the wait after a node has refused a read for the caller's rate.
	ratePause = 200 * time.Millisecond
)

// Find returns the jobs whose records begin with prefix, unfinished ones first. readable has the prefixes that the
// caller may read. With an error, Find returns the jobs that it has found until then.
// It calls skip for the first keys that have only the name of a record.
func Find(ctx context.Context, c *client.Client, prefix string, readable []string, skip func(key string)) ([]Job, error) {
	prefixes := lastruns.Within(prefix, readable)
	if len(prefixes) == 0 {
		prefixes = []string{prefix} // the refusal says what is missing
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &search{client: c, readable: readable, cancel: cancel}
	candidates := make(chan Job, pageKeys)
	var reading sync.WaitGroup
	for range readers {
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

// failOn ends the search at its first error.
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

// list sends the keys that look like records. It fetches no values.
func (s *search) list(ctx context.Context, prefix string, candidates chan<- Job) error {
	for page := (client.Page{Prefix: prefix, Limit: pageKeys}); ; {
		var next string
		keys, err := retryRateLimited(ctx, func() (keys []*client.Key, err error) {
			keys, next, err = s.client.List(ctx, page, false)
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

// read adds a job, unless its key is gone or is no record.
//
// A run may succeed and release its lease between two reads. So it has failed only if
// its record is still the same after the lease was seen without its token.
func (s *search) read(ctx context.Context, job Job) error {
	mayReadLease := slices.ContainsFunc(s.readable, func(prefix string) bool { return strings.HasPrefix(job.Lease, prefix) })
	var lease *wire.Lease
	var versionBeforeLease uint64 // the version of the record that was read before the lease
	for range maxRereads {
		key, err := retryRateLimited(ctx, func() (*client.Key, error) { return s.client.Get(ctx, job.Key) })
		if err != nil {
			return unlessNotFound(err)
		}
		if key.Version != versionBeforeLease {
			lease = nil
		}
		var ok bool
		job.Verdict, ok = lastruns.Judge(key.Value, lease)
		if !ok {
			s.addSkipped(job.Key)
			return nil
		}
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

// lease returns a lease without holders if the cluster has forgotten it.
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
		case <-time.After(ratePause):
		case <-ctx.Done():
			return result, err
		}
	}
}
