//go:build unix

package lock

import (
	"context"
	"time"
)

// noteLimits are the time limits for writing notes to a job's record: how a run ended (details.go), or that it could
// not start (failedstart.go). Notes are only for people, so they must not delay lock for long.
type noteLimits struct {
	details time.Duration // the timeout for writing a run's details, which delays the command's start or the release
	step    time.Duration // the timeout for each step of recording a failed start
	ttl     time.Duration // the TTL of a lease acquired to record a failed start; others wait this long if we die with it
	release time.Duration // the timeout for releasing that lease
	// retry is how long we retry our acquire while another lock holds the lease only to record a failed start. It
	// exceeds step + ttl, so that it outlasts that lock's lease.
	retry time.Duration
}

// NoteLimitKey is a context key for tests. Its value is a time.Duration that replaces all noteLimits, so that a
// stalled machine can't fail a test. It is not a field of Config, because tests go through the command line's code,
// to which they can pass only a context.
type NoteLimitKey struct{}

// noteLimitsOf returns the default limits, unless a test has put a duration into ctx.
func noteLimitsOf(ctx context.Context) noteLimits {
	if d, ok := ctx.Value(NoteLimitKey{}).(time.Duration); ok {
		return noteLimits{details: d, step: d, ttl: d, release: d, retry: d}
	}
	return noteLimits{details: time.Second, step: 2 * time.Second, ttl: 3 * time.Second, release: time.Second, retry: 6 * time.Second}
}
