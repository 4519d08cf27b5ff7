package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"fencepost/client"
	"fencepost/fsm"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
)

// Flags for numbers and durations are our own. Those of pflag read 020, 0x10 and 1_6 as
// 16, which is the token of another lease, and they take a limit of -1.

const (
	maxCount = math.MaxInt32        // of leases, waiters and the like
	maxSpan  = 365 * 24 * time.Hour // what sums of durations have room for
)

// numberFlag adds a flag for a whole number from least to most. Its default is what the
// variable has.
func numberFlag[T int | uint64](f *pflag.FlagSet, to *T, name string, least, most T, usage string) {
	addFlag(f, &limited[T]{to, least, most, "a whole number in decimal digits", decimal[T]}, name, usage)
}

// durationFlag is numberFlag for a duration.
func durationFlag(f *pflag.FlagSet, to *time.Duration, name string, least, most time.Duration, usage string) {
	addFlag(f, &limited[time.Duration]{to, least, most, "a duration such as 10s, 1m30s or 1d", wire.ParseDuration}, name, usage)
}

func addFlag[T int | uint64 | time.Duration](f *pflag.FlagSet, v *limited[T], name, usage string) {
	if flag := f.VarPF(v, name, "", usage); *v.to == 0 {
		flag.DefValue = "" // the help does not show it then
	}
}

// limited is the value of such a flag.
type limited[T int | uint64 | time.Duration] struct {
	to          *T
	least, most T
	what        string
	parse       func(string) (T, error)
}

func (l *limited[T]) Set(s string) error {
	if s == "" {
		return errors.New("the value is empty: did the command fail that should print it?")
	}
	v, err := l.parse(strings.TrimRight(s, "\r\n"))
	if err != nil || v < l.least || v > l.most {
		return fmt.Errorf("must be %s, from %v to %v", l.what, l.least, l.most)
	}
	*l.to = v
	return nil
}

func (l *limited[T]) String() string { return fmt.Sprint(*l.to) }

func (l *limited[T]) Type() string {
	if _, ok := any(l.to).(*time.Duration); ok {
		return "duration"
	}
	return "int"
}

// decimal reads digits, without a sign or leading zeros.
func decimal[T int | uint64](s string) (T, error) {
	n, err := strconv.ParseUint(s, 10, 63)
	if err == nil && strconv.FormatUint(n, 10) != s {
		err = strconv.ErrSyntax
	}
	return T(n), err
}

// A claim is the flags of acquire and lock that say what lease is wanted.
type claim struct {
	holder           string
	ttl, wait, grace time.Duration
	slots, take      uint64
}

func (a *claim) flags(f *pflag.FlagSet) {
	limits := httpapi.DefaultLimits()
	a.slots, a.take = 1, 1
	ttlFlag(f, &a.ttl, "the lease expires this long after you acquired or last renewed it")
	wait := &waitValue{limited[time.Duration]{&a.wait, 0, maxSpan, "forever, or a duration such as 10s", wire.ParseDuration}}
	if f.VarPF(wait, "wait", "", "how long to wait if somebody else holds the lease: 10s, for example, or forever"); a.wait == 0 {
		f.Lookup("wait").DefValue = ""
	}
	durationFlag(f, &a.grace, "grace", 0, span(limits.MaxGraceMS), "extra time after the lease has expired, before anybody else can get it (at most 1m)")
	numberFlag(f, &a.slots, "slots", 1, fsm.MaxSlots, "how many slots the lease has; with more than 1, several holders can share it")
	numberFlag(f, &a.take, "take", 1, fsm.MaxSlots, "how many slots to take: 1 to share the lease, all of them to have it alone")
}

// waitValue is a duration, or forever.
type waitValue struct{ limited[time.Duration] }

func (w *waitValue) Set(s string) error {
	if strings.EqualFold(strings.TrimSpace(s), "forever") {
		*w.to = client.Forever
		return nil
	}
	return w.limited.Set(s)
}

// waitBound is a context that ends after a wait, and a timeout for the rest.
func waitBound(ctx context.Context, wait, timeout time.Duration) (context.Context, context.CancelFunc) {
	if wait == client.Forever {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, wait+timeout)
}

func (a *claim) options() []client.AcquireOption {
	return []client.AcquireOption{
		client.Holder(a.holder), client.TTL(a.ttl), client.Wait(a.wait), client.Slots(a.slots), client.Take(a.take), client.Grace(a.grace),
	}
}

func ttlFlag(f *pflag.FlagSet, ttl *time.Duration, usage string) {
	limits := httpapi.DefaultLimits()
	durationFlag(f, ttl, "ttl", span(limits.MinTTLMS), span(limits.MaxTTLMS), usage)
}

func span(ms uint64) time.Duration { return time.Duration(ms) * time.Millisecond }

func tokenFlag(f *pflag.FlagSet, token *uint64) {
	numberFlag(f, token, "token", 1, wire.MaxNumber, "fencing token, as 'acquire' printed it; also as FENCEPOST_TOKEN")
}
