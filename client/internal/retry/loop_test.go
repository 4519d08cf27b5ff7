package retry

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

var errAttempt = errors.New("the attempt failed")

// sent returns the result of an attempt that reached a node.
func sent(v Verdict) Result { return Result{Verdict: v, Sent: true, Err: errAttempt} }

var notSent = Result{Verdict: Unavailable, Err: errors.New("connection refused")}

// script returns attempts with these results. The last one repeats.
func script(l *Loop, results ...Result) func() Result {
	return func() Result { return results[min(l.Attempts, len(results))-1] }
}

func TestVerdictsAddUpToAnOutcome(t *testing.T) {
	const turnedDown = Outcome(-1) // Run returns the attempt's own error
	temporary := func(v Verdict) Result { return Result{Verdict: v, Sent: true, Err: errAttempt, Temporary: true} }
	for name, test := range map[string]struct {
		loop    Loop
		results []Result
		want    Outcome
	}{
		"unavailable":                         {Loop{}, []Result{notSent, sent(Unavailable)}, NotApplied},
		"unknown stays unknown":               {Loop{}, []Result{sent(Unknown), sent(Unavailable)}, MaybeApplied},
		"a rejection":                         {Loop{}, []Result{sent(Unavailable), sent(Rejected)}, turnedDown},
		"a rejection clears no doubt":         {Loop{}, []Result{sent(Unknown), sent(Rejected)}, MaybeApplied},
		"a refusal clears the doubt":          {Loop{}, []Result{sent(Unknown), sent(Refused)}, turnedDown},
		"a temporary refusal does, too":       {Loop{}, []Result{sent(Unknown), temporary(Refused), notSent}, NotApplied},
		"a rejection that does not pass":      {Loop{}, []Result{temporary(Rejected)}, turnedDown},
		"a read is never in doubt":            {Loop{ReadOnly: true}, []Result{sent(Unknown)}, NotApplied},
		"an earlier call stays in doubt":      {Loop{Outcome: MaybeAppliedEarlier}, []Result{notSent}, MaybeAppliedEarlier},
		"an earlier call hides no rejection":  {Loop{Outcome: MaybeAppliedEarlier}, []Result{sent(Rejected)}, turnedDown},
		"a doubt of its own replaces earlier": {Loop{Outcome: MaybeAppliedEarlier}, []Result{sent(Unknown), notSent}, MaybeApplied},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				loop := test.loop
				loop.Backoff = DefaultBackoff()
				loop.Limits.Patience = time.Second
				err := loop.Run(t.Context(), script(&loop, test.results...))
				got := turnedDown
				if gaveUp, ok := err.(*Error); ok {
					got = gaveUp.Outcome
				} else if err != errAttempt {
					t.Fatalf("got %v", err)
				}
				if got != test.want || loop.Attempts < len(test.results) {
					t.Errorf("got %d after %d attempts, want %d", got, loop.Attempts, test.want)
				}
			})
		})
	}
}

func TestEachLimitEndsTheLoop(t *testing.T) {
	const limit, deadline = 10 * time.Second, time.Hour
	for name, test := range map[string]struct {
		limits      Limits
		result      Result
		hasDeadline bool
		want        time.Duration
	}{
		"patience":                        {Limits{Patience: limit}, sent(Unavailable), false, limit},
		"patience after the wait":         {Limits{Patience: limit, Wait: time.Minute}, sent(Unavailable), false, time.Minute + limit},
		"a deadline replaces patience":    {Limits{Patience: limit}, sent(Unavailable), true, deadline},
		"connect timeout":                 {Limits{ConnectTimeout: limit}, notSent, true, limit},
		"a node has taken the connection": {Limits{ConnectTimeout: limit}, sent(Unavailable), true, deadline},
		"key lifetime":                    {Limits{KeyLifetime: limit}, sent(Unknown), true, limit},
		"no doubt, so no key lifetime":    {Limits{KeyLifetime: limit}, sent(Unavailable), true, deadline},
		"an endless wait":                 {Limits{KeyLifetime: limit, Wait: math.MaxInt64}, sent(Unknown), true, deadline},
		"never":                           {Limits{}, Result{Verdict: Unavailable, Next: Never}, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				if test.hasDeadline {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, deadline)
					defer cancel()
				}
				loop := Loop{Backoff: DefaultBackoff(), Limits: test.limits}
				err := loop.Run(ctx, script(&loop, test.result))
				if got := loop.Elapsed(); got < test.want || got > test.want+MaxPause {
					t.Errorf("ended after %s, want %s", got, test.want)
				}
				if errors.Is(err, context.DeadlineExceeded) != (test.want == deadline) {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

func TestOnlySpareNodesAreTriedWithoutAPause(t *testing.T) {
	for name, test := range map[string]struct {
		result Result
		urgent bool
		want   int // attempts before the first pause
	}{
		"not sent": {notSent, false, 3},
		"sent":     {sent(Unavailable), false, 1},
		"urgent":   {sent(Unavailable), true, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				loop := Loop{Backoff: DefaultBackoff(), OtherNodes: 2, Urgent: test.urgent}
				_ = loop.Run(ctx, script(&loop, test.result))
				if loop.Attempts != test.want {
					t.Errorf("%d attempts, want %d", loop.Attempts, test.want)
				}
			})
		})
	}
}

func TestACheckStopsTheNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lost := errors.New("lost")
		loop := Loop{Backoff: DefaultBackoff()}
		loop.Check = func() error {
			if loop.Attempts == 2 {
				return lost
			}
			return nil
		}
		if err := loop.Run(t.Context(), script(&loop, notSent)); !errors.Is(err, lost) || loop.Attempts != 2 {
			t.Errorf("got %v after %d attempts", err, loop.Attempts)
		}
	})
}

func TestUntilCallsItsFunctionOnceAfterTheContextHasEnded(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	calls := 0
	new(Loop).RepeatUntil(ctx, func() bool {
		calls++
		return false
	})
	if calls != 1 {
		t.Errorf("%d calls, want 1", calls)
	}
}

func TestABackoffDoublesUpToItsLimit(t *testing.T) {
	b := Backoff{First: 1, Max: 5}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	got = append(got, b.Next())
	if want := []time.Duration{1, 2, 4, 5, 5, 1}; !slices.Equal(got, want) {
		t.Errorf("got %d, want %d", got, want)
	}
}
