// Package call turns one call of the API into attempts at nodes. [Caller.Do] is the main entry point, and
// [Caller.Retry] runs the retry loop and chooses the node for each attempt.
//
// The package uses these words:
//
//   - A call is one operation, such as a put, with all its retries. An attempt is one sending of it to one node.
//   - A verdict is what the end of an attempt means for the call: see [retry.Verdict]. To judge a response is to choose
//     its verdict.
//   - A document is the JSON body of a request or answer, or the struct of package wire that holds it.
//   - A plain request is an ordinary HTTP request, as opposed to a line on a stream.
//   - An attempt is overdue when its timeout has passed. To hedge is to keep it open while the retry runs. A call that
//     does not hedge closes it, and may double the timeout of the retry: see [retry.TimeoutMultiplier].
//   - A probe is a GET of /livez, which checks that a node is alive while a long request is open.
//
// These files have the kinds of attempt:
//
//	plain.go     one HTTP request
//	single.go    one HTTP request for a caller that does its own retries
//	streamed.go  one line on a stream
//	hedge.go     a request that stays open while its retry runs
//	longpoll.go  the overlapping requests of a waiting acquire
//	transfer.go  a request or response of any length: watches, backups and restores
//
// They share the handling of refusals (refusal.go) and of unresponsive nodes (silence.go). A 200 counts as a success
// only if its body comes from a node, and not from a proxy (document.go).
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
	// noWait is the wait of a call that does not block on purpose.
	noWait time.Duration = 0
	// CleanupTimeout limits a release or cancel that is detached from the application's context.
	CleanupTimeout = 5 * time.Second
)

// isEndless reports whether wait is Forever, from which callers may have subtracted the elapsed time.
func isEndless(wait time.Duration) bool { return wait > Forever/2 }

// Config has the options of a client that concern calls.
type Config struct {
	AttemptTimeout time.Duration // how long one attempt may take before it is overdue
	ConnectTimeout time.Duration // how long to retry a call that has reached no node
	// EndlessConnectTimeout replaces ConnectTimeout for watches and for waits without a limit. Zero means no timeout.
	EndlessConnectTimeout time.Duration
	Patience              time.Duration // how long to retry a call whose context has no deadline
	NoRetry               bool          // the application has switched retries off
	// CustomTransport is true if the application supplied its own http.RoundTripper. Such a transport can't carry a
	// stream, and does not reveal whether a failed request was sent.
	CustomTransport bool
}

// A Caller makes the calls of one client. Set all exported fields except Keys before its first use. It is safe for
// concurrent use.
type Caller struct {
	Config      Config
	Nodes       *endpoints.Set       // the endpoints; chooses the one for each attempt
	Discovery   *endpoints.Discovery // keeps Nodes up to date with DNS and the cluster's members
	Credentials *credentials.Source
	Tasks       *background.Group // the client's background goroutines
	Log         *slog.Logger
	Now         func() clock.Instant

	Keys idempotency.Keys // creates the idempotency keys

	probers probers   // probe the nodes at which acquires are waiting
	outages outageLog // the causes of outages that were logged recently, to suppress repeated warnings

	subscriptions subscriptions // the open connections of watches and mirrors
}

// Pick returns the node for the next attempt. It also starts a background refresh of the list of nodes, if one is due.
func (c *Caller) Pick() *endpoints.Endpoint {
	c.Discovery.Refresh()
	return c.Nodes.Pick()
}

// NewLoop returns a retry loop with the client's limits. wait is how long the call may block on purpose, as an acquire
// does in a queue. It is 0 for most calls.
func (c *Caller) NewLoop(wait time.Duration) retry.Loop {
	limits := retry.Limits{
		Wait:           wait,
		Patience:       c.Config.Patience,
		ConnectTimeout: c.Config.ConnectTimeout,
		KeyLifetime:    idempotency.Lifetime,
	}
	if isEndless(wait) {
		limits.ConnectTimeout = c.Config.EndlessConnectTimeout
	}
	return retry.Loop{Backoff: retry.DefaultBackoff(), Limits: limits}
}

// Retry runs a loop from NewLoop, and picks a node for each attempt. While the auth token is being rotated, it also
// retries after a 401. If a wait or a watch keeps failing, it logs the cause.
func (c *Caller) Retry(ctx context.Context, loop *retry.Loop, attempt func(*endpoints.Endpoint) retry.Result) error {
	var streak failureStreak
	return loop.Run(ctx, func() retry.Result {
		node := c.Pick()
		began := time.Now()
		result := attempt(node)
		if result.Verdict != retry.Answered {
			c.noteFailure(ctx, loop, node, began, result)
		}
		// The attempt has succeeded, or has itself decided what comes next: an immediate retry, or none.
		if result.Verdict == retry.Answered || result.Next != retry.AfterBackoff {
			streak = failureStreak{}
			return result
		}
		loop.OtherNodes = c.Nodes.OtherNodeCount()
		// Temporary makes the loop retry a refusal, which would otherwise end the call.
		result.Temporary = result.Temporary || c.mayEndWithRotation(result.Err)
		retryable := result.Verdict == retry.Unavailable || result.Verdict == retry.Unknown || result.Temporary
		// A wait or a watch may keep retrying without returning an error, so log why it is failing.
		if loop.Limits.Wait > 0 && retryable && ctx.Err() == nil {
			worthWarning := streak.add(began)
			if worthWarning {
				c.WarnOfOutage(loop.Causes.Err())
			}
		}
		// With NoRetry, stop once an attempt was sent, or once all addresses of the node's DNS name have been tried.
		if c.Config.NoRetry && (result.Sent || loop.Attempts > c.Nodes.OtherAddressCount(node)) {
			result.Next = retry.Never
		}
		return result
	})
}

// mayEndWithRotation reports whether err is a 401 that may stop once the rotation of the auth token is complete.
func (c *Caller) mayEndWithRotation(err error) bool {
	refusal, ok := errors.AsType[*Refusal](err)
	return ok && refusal.Status == http.StatusUnauthorized && c.Credentials.Rotating(c.Config.Patience)
}

// IsLostRoute reports whether err is a 404 from a proxy, although the client has reached the cluster before. An ingress
// answers 404 while it is being reconfigured.
func (c *Caller) IsLostRoute(err error) bool {
	refusal, ok := errors.AsType[*Refusal](err)
	// A node's 404 would have an error code or the node's name.
	fromProxy := ok && refusal.Status == http.StatusNotFound && refusal.Code == "" && refusal.Node == ""
	return fromProxy && c.Nodes.EverAnswered()
}

// RetryIfLostRoute marks r as temporary and logs a warning, if its error is a proxy's 404 (see IsLostRoute). The retry
// loop then retries the call. With NoRetry, RetryIfLostRoute does nothing.
func (c *Caller) RetryIfLostRoute(r *retry.Result) {
	if !c.Config.NoRetry && c.IsLostRoute(r.Err) {
		r.Temporary = true
		c.WarnOfLostRoute(r.Err)
	}
}
