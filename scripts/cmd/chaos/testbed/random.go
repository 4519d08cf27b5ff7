//go:build linux

package testbed

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// Between is a random duration from a to b.
func Between(r *rand.Rand, a, b time.Duration) time.Duration {
	return a + time.Duration(r.Int64N(int64(b-a)+1))
}

// Pick is a random element.
func Pick[T any](r *rand.Rand, of []T) T { return of[r.IntN(len(of))] }

// Shuffled is a copy in random order.
func Shuffled[T any](r *rand.Rand, of []T) []T {
	of = slices.Clone(of)
	r.Shuffle(len(of), func(i, j int) { of[i], of[j] = of[j], of[i] })
	return of
}

// Sleep waits, or returns the error of the context that ended first.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
