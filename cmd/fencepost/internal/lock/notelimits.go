//go:build unix

package lock

import (
	"context"
	"time"
)

// noteLimits keep lock brief when it writes what is only for people: how a run has ended, or that it could not start.
type noteLimits struct {
	end     time.Duration // of noting a run's details, which delays its start or the release
	step    time.Duration // of each step of recording a failed start
	ttl     time.Duration // of a failed start's lease: other machines wait so long if we die with it
	release time.Duration // of releasing that lease
	retry   time.Duration // of asking for a lease that another lock holds for a failed start; more than step and ttl together
}

// NoteLimitKey is the context key of a time.Duration that replaces all those limits, so that a stall
// can't fail a test. It is no field of Config, because only the context passes through the command line.
type NoteLimitKey struct{}

func noteLimitsOf(ctx context.Context) noteLimits {
	if d, ok := ctx.Value(NoteLimitKey{}).(time.Duration); ok {
		return noteLimits{end: d, step: d, ttl: d, release: d, retry: d}
	}
	return noteLimits{end: time.Second, step: 2 * time.Second, ttl: 3 * time.Second, release: time.Second, retry: 6 * time.Second}
}
