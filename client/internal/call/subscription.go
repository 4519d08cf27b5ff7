package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"fencepost/client/internal/clock"
	"fencepost/client/internal/credentials"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// A Subscription is one connection of a watch or a mirror: an open response of server-sent events. Read returns its
// body. Read fails once the node has sent nothing for too long, or other calls have left the node (see move.go).
type Subscription struct {
	Header http.Header // of the response

	caller     *Caller
	node       *endpoints.Endpoint
	body       io.ReadCloser
	openedWith credentials.Credentials
	parent     context.Context // that of the watch or mirror
	connection context.Context
	disconnect context.CancelCauseFunc
	maxSilence time.Duration

	mu        sync.Mutex // guards what follows
	silence   *time.Timer
	lastHeard time.Time // when the node last delivered a byte
	extended  bool      // the timer has fired late since then, and was extended
}

// Subscribe makes one attempt at a GET for server-sent events, as Open does. If it fails, the subscription is nil.
// Otherwise the caller must close it. maxSilence is how long the node may deliver nothing.
func (c *Caller) Subscribe(ctx context.Context, node *endpoints.Endpoint, path string, header http.Header, timeout, maxSilence time.Duration) (*Subscription, retry.Result) {
	s := &Subscription{caller: c, node: node, parent: ctx, maxSilence: maxSilence, openedWith: c.Credentials.Current(ctx)}
	s.connection, s.disconnect = context.WithCancelCause(ctx)
	header.Set("Accept", wire.ContentTypeEvents)
	resp, result := c.Open(s.connection, node, path, header, Events(), timeout)
	if resp == nil {
		s.disconnect(nil)
		return nil, result
	}
	s.Header = resp.Header
	s.body = resp.Body
	s.mu.Lock()
	s.lastHeard = time.Now()
	s.silence = time.AfterFunc(maxSilence, s.onSilence)
	s.mu.Unlock()
	if !c.Config.NoRetry { // without retries, a move would end the watch
		c.subscriptions.add(s)
	}
	return s, result
}

func (s *Subscription) Read(p []byte) (int, error) {
	n, err := s.body.Read(p)
	if n > 0 {
		s.RestartSilence()
		s.caller.Discovery.Refresh() // looks up DNS names and polls the members, if that is due
	}
	return n, err
}

// RestartSilence records a sign of life. Read calls it. So must a reader that is slow to handle what it has buffered.
func (s *Subscription) RestartSilence() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastHeard = time.Now()
	s.extended = false
	s.silence.Reset(s.maxSilence)
}

// silentSince reports whether the node has delivered nothing since t.
func (s *Subscription) silentSince(t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.lastHeard.After(t)
}

// onSilence ends the connection. But if this process was stalled, bytes may be waiting to be read, so it first
// extends the timer once.
func (s *Subscription) onSilence() {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := s.lastHeard.Add(s.maxSilence)
	if time.Now().Before(due) { // Read has restarted the timer just as it fired
		return
	}
	if extension := clock.StallExtension(due, s.maxSilence); extension > 0 && !s.extended {
		s.extended = true
		s.silence.Reset(extension)
		return
	}
	s.disconnect(OverdueError(s.node, s.maxSilence))
}

// DisconnectIfTLSChanged ends the connection if the TLS files have changed since it was opened, so that the next one
// uses the new files.
func (s *Subscription) DisconnectIfTLSChanged() {
	if s.caller.Credentials.Current(s.parent).TLS != s.openedWith.TLS && !s.caller.Config.NoRetry {
		s.disconnect(errors.New("the TLS files have changed"))
	}
}

// Broken returns the result of an attempt whose reading has ended with err. It marks the node as failed, so that the
// next attempt goes to another one.
func (s *Subscription) Broken(err error) retry.Result {
	if s.parent.Err() == nil {
		s.caller.Nodes.MarkFailed(s.node, endpoints.NoHint)
	}
	err = cmp.Or(context.Cause(s.connection), fmt.Errorf("the stream of %s ended: %w", s.node.URL, err))
	return retry.Result{Verdict: retry.Unavailable, Sent: true, Worked: true, Err: err}
}

// Close closes the connection.
func (s *Subscription) Close() {
	s.caller.subscriptions.remove(s)
	s.silence.Stop()
	s.body.Close()
	s.disconnect(nil)
}
