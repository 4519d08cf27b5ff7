// Package call turns one call of the API into attempts at nodes.
//
// [Caller.Retry] joins the retry loop to the choice of a node. The rest of the package is the kinds of attempt:
//
//	plain.go     one HTTP request
//	single.go    one for a caller that does its own retries
//	streamed.go  one line on a stream
//	hedge.go     a request that stays open beside its retry
//	longpoll.go  the overlapping requests of a waiting acquire
//	transfer.go  a request or response of any length: watches, backups and restores
//
// All of them judge a node's refusal in the same way (refusal.go), and its silence (silence.go).
// A 200 counts only if its body is a node's (document.go).
package call

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net/http"
	"time"

	"fencepost/client/internal/background"
	"fencepost/client/internal/clock"
	"fencepost/client/internal/credentials"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/idempotency"
	"fencepost/client/internal/retry"
)

const (
	// Forever is a wait without a limit.
	Forever time.Duration = math.MaxInt64
	// CleanupTimeout bounds a release or cancel that the application does not wait for.
	CleanupTimeout = 5 * time.Second
)

// Config has the options of a client that concern calls.
type Config struct {
	AttemptTimeout time.Duration
	ConnectTimeout time.Duration
	// EndlessConnectTimeout replaces ConnectTimeout for watches and waits without a limit; 0: none.
	EndlessConnectTimeout time.Duration
	Patience              time.Duration
	NoRetry               bool
	// CustomTransport says that the application's transport is in use. That can't carry a stream, and
	// does not tell whether a failed request was sent.
	CustomTransport bool
}

// A Caller makes calls. Set all exported fields but Keys before its first use. It is safe for concurrent use.
type Caller struct {
	Config      Config
	Nodes       *endpoints.Set
	Discovery   *endpoints.Discovery
	Credentials *credentials.Source
	Tasks       *background.Group
	Log         *slog.Logger
	Now         func() clock.Instant

	Keys idempotency.Keys

	probers probers
	outages outageLog
}

// Pick returns the node for the next attempt, and keeps the list of nodes current.
func (c *Caller) Pick() *endpoints.Endpoint {
	c.Discovery.Refresh()
	return c.Nodes.Pick()
}

// NewLoop returns a retry loop with the client's limits, for a call that may take wait by design.
func (c *Caller) NewLoop(wait time.Duration) retry.Loop {
	limits := retry.Limits{
		Wait:           wait,
		Patience:       c.Config.Patience,
		ConnectTimeout: c.Config.ConnectTimeout,
		KeyLifetime:    idempotency.Lifetime,
	}
	if wait > Forever/2 { // the rest of an endless wait is endless, too
		limits.ConnectTimeout = c.Config.EndlessConnectTimeout
	}
	return retry.Loop{Backoff: retry.DefaultBackoff(), Limits: limits}
}

// Retry runs a loop from NewLoop, and picks a node for each attempt. It outlasts a token rotation.
// If a wait or a watch keeps failing, it logs why.
func (c *Caller) Retry(ctx context.Context, loop *retry.Loop, attempt func(*endpoints.Endpoint) retry.Result) error {
	var streak failureStreak
	return loop.Run(ctx, func() retry.Result {
		node := c.Pick()
		var began time.Time
		if loop.Limits.Wait > 0 {
			began = time.Now()
		}
		result := attempt(node)
		if result.Verdict == retry.Answered || result.Next != retry.AfterBackoff {
			streak = failureStreak{}
			return result
		}
		loop.Spare = c.Nodes.Spare()
		result.Temporary = result.Temporary || c.awaitsToken(result.Err)
		goesOn := result.Verdict == retry.Unavailable || result.Verdict == retry.Unknown || result.Temporary
		if loop.Limits.Wait > 0 && goesOn && ctx.Err() == nil {
			lasting := streak.add(began)
			if lasting {
				c.WarnOfOutage(result.Err)
			}
		}
		// Even a client without retries tries each address of a name, until one takes the connection.
		if c.Config.NoRetry && (result.Sent || loop.Attempts > c.Nodes.Siblings(node)) {
			result.Next = retry.Never
		}
		return result
	})
}

// awaitsToken reports whether an attempt got a 401 that a new token may yet cure.
func (c *Caller) awaitsToken(err error) bool {
	refusal, ok := errors.AsType[*Refusal](err)
	return ok && refusal.Status == http.StatusUnauthorized && c.Credentials.Rotating(c.Config.Patience)
}

// LostRoute reports whether an attempt got a proxy's 404, although the client has reached the cluster before.
// An ingress answers so while it is being reconfigured.
func (c *Caller) LostRoute(err error) bool {
	refusal, ok := errors.AsType[*Refusal](err)
	foreign := ok && refusal.Status == http.StatusNotFound && refusal.Code == "" && refusal.Node == ""
	return foreign && c.Nodes.HasWorked()
}

// AwaitRoute has an attempt retried if its route is lost, and logs that.
func (c *Caller) AwaitRoute(r *retry.Result) {
	if !c.Config.NoRetry && c.LostRoute(r.Err) {
		r.Temporary = true
		c.WarnOfLostRoute(r.Err)
	}
}
