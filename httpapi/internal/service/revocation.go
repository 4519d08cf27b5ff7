package service

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"
	"sync"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A watch, a wait for a lease or a slow upload can outlast the credentials and permissions with which it was admitted.
// This file checks them again while such a request is open.
//
// A Caller has authenticated with an auth token (Bearer), a client certificate, or the secret that the nodes share
// (NodeSecret). Its Authorizer.access has the current permissions, and is nil if the cluster has none. Its Policy is
// the version of the permissions with which it authenticated.

// A Handshake describes the TLS handshake of a client's connection. Both fields are nil for plain HTTP.
type Handshake struct {
	Trust *certs.Source // the certificate authorities (CAs) that this node trusts
	State *tls.ConnectionState
}

// hasCertificate reports whether the client presented a certificate that was verified.
func (h Handshake) hasCertificate() bool {
	return h.Trust != nil && h.State != nil && len(h.State.VerifiedChains) > 0
}

// Check refuses a client whose certificate has expired since the handshake, or whose CA is no longer trusted. The
// client may have a new certificate by now, so the refusal tells it to connect again.
func (h Handshake) Check() error {
	if !h.hasCertificate() {
		return nil
	}
	if _, err := h.Trust.CheckClient(h.State.VerifiedChains); err != nil {
		return problem.New(wire.CodeNotReady, err.Error()+": connect again")
	}
	return nil
}

// Recheck refuses a caller whose credentials have expired or were revoked since its request began.
func (c *Caller) Recheck() error {
	if !c.stillAuthenticated() {
		return c.credentialsEnded()
	}
	return c.Handshake.Check()
}

// credentialsEnded logs and returns the refusal for credentials that have expired or were revoked.
func (c *Caller) credentialsEnded() error {
	const why = "the credentials of this request expired or were revoked while it was open"
	c.auditRefusal(why)
	return problem.New(wire.CodeUnauthenticated, why)
}

// revocable reports whether the caller's access can end during a request: the cluster has permissions, or the caller
// used a client certificate.
func (c *Caller) revocable() bool { return c.Authorizer.access != nil || c.Handshake.hasCertificate() }

// stillMay reports whether the caller could still perform action a on a name: it has the permission or needs none, its
// credential is still accepted, and its TLS certificate, if any, is still valid.
func (c *Caller) stillMay(a access.Action, name string) bool {
	return (c.unrestricted() || c.allowed(a, name)) && c.stillAuthenticated() && c.Handshake.Check() == nil
}

// StillWatches reports whether the caller may still watch the prefix, and its credentials are still valid.
func (c *Caller) StillWatches(prefix string) bool { return c.stillMay(access.Watch, prefix) }

// StillMirrors is like StillWatches, but the caller must also still be allowed to read the prefix.
func (c *Caller) StillMirrors(prefix string) bool {
	return (c.unrestricted() || c.allowed(access.Read, prefix)) && c.StillWatches(prefix)
}

// stillAuthenticated reports whether the caller's credential would still be accepted now.
func (c *Caller) stillAuthenticated() bool {
	if c.Authorizer.access == nil {
		return true
	}
	switch p := c.Authorizer.access.Policy(); {
	case p == c.Policy: // the permissions have not changed, so only an expiry is possible
		return !access.Expired(c.Token.Expires)
	case c.Bearer != "":
		return p.ByToken(c.Bearer) == c.Principal // the auth token still maps to the same principal
	case c.Certificate != "":
		return p.ByCertificate(c.Certificate) == c.Principal
	case c.NodeSecret != "":
		return slices.Contains(p.NodeSecrets(), c.NodeSecret)
	}
	return true
}

// A Wait monitors the permission and the credentials of a caller that waits for a lease.
type Wait struct {
	Context context.Context // is cancelled when the caller loses its permission or credentials, and by End

	caller   *Caller
	name     string // the lease that the caller waits for
	cancel   context.CancelFunc
	watching sync.WaitGroup // tracks the goroutine that runs watch
}

// Waiting returns a Wait for the named lease, which monitors nothing until Begin is called. End must be called.
func (c *Caller) Waiting(ctx context.Context, name string) *Wait {
	w := &Wait{caller: c, name: name}
	w.Context, w.cancel = context.WithCancel(ctx)
	return w
}

// Begin starts the monitoring, unless the caller's access can't be revoked.
func (w *Wait) Begin() {
	if w.caller.revocable() {
		w.watching.Go(w.watch)
	}
}

// End stops the monitoring, and waits for its goroutine.
func (w *Wait) End() {
	w.cancel()
	w.watching.Wait()
}

// revoked reports whether the caller has lost its access, and so must not be given the lease.
func (w *Wait) revoked() bool { return !w.caller.stillMay(access.Acquire, w.name) }

// watch cancels w.Context as soon as the caller has lost its access. It checks again whenever the permissions or the
// trusted CAs change, and when the auth token or the certificate expires.
func (w *Wait) watch() {
	defer w.cancel()
	for c := w.caller; w.Context.Err() == nil; {
		var permissionsChanged, authoritiesChanged <-chan struct{}
		var tokenExpiry, certificateExpiry time.Time
		if source := c.Authorizer.access; source != nil {
			permissionsChanged = source.Changed()
			tokenExpiry = source.Policy().Token(c.Bearer).Expires
		}
		if h := c.Handshake; h.hasCertificate() {
			authoritiesChanged = h.Trust.Changed()
			certificateExpiry, _ = h.Trust.CheckClient(h.State.VerifiedChains)
		}
		if w.revoked() {
			return
		}
		select {
		case <-permissionsChanged:
		case <-authoritiesChanged:
		case <-alarm(tokenExpiry):
		case <-alarm(certificateExpiry):
		case <-w.Context.Done():
		}
	}
}

// alarm returns a channel that fires at the given time, or never if that is zero. It fires after a minute at the
// latest, because the wall clock may be changed meanwhile.
func alarm(at time.Time) <-chan time.Time {
	if at.IsZero() {
		return nil
	}
	// Wait at least a millisecond, because a certificate is still valid at the instant of its expiry.
	return time.After(min(max(time.Until(at), time.Millisecond), time.Minute))
}

// Refusal logs and returns the reason why the caller may no longer wait, or nil if it still may. Send the refusal to
// the client only after the waiter has been withdrawn: its reason, "cancelled", promises that no attempt has a place in
// the queue or the lease.
//
// It also returns nil in two cases that do end the wait: a forwarding node's secret is no longer accepted, or the
// client's certificate is no longer valid. The client then retries, with a new certificate if it has one, and keeps its
// place.
func (w *Wait) Refusal() error {
	c := w.caller
	err := c.May(access.Acquire, w.name)
	// If a node forwarded the request (c.Node), the credential is that node's secret, so don't blame the client for it.
	if err == nil && !c.Node && !c.stillAuthenticated() {
		err = c.credentialsEnded()
	}
	if refusal, ok := errors.AsType[*problem.Error](err); ok {
		refusal.Reason = wire.ReasonCancelled
	}
	return err
}

// Explain returns the error for a wait that has ended with err, and not with a Refusal. If the client's certificate is
// no longer valid, it returns an outcome_unknown error that says so. Otherwise it returns err.
func (w *Wait) Explain(err error) error {
	invalid, ok := errors.AsType[*problem.Error](w.caller.Handshake.Check())
	if !ok {
		return err
	}
	w.caller.auditRefusal(invalid.Detail)
	return problem.New(wire.CodeOutcomeUnknown, invalid.Detail+". The acquire may still have its place, or the lease")
}
