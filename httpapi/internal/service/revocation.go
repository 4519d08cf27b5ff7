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

// Watches, waits and slow uploads outlast the credentials and permissions that admitted them, so they
// are checked again.

// A Handshake is how a client's connection began.
type Handshake struct {
	Trust *certs.Source        // nil: plain HTTP
	State *tls.ConnectionState // likewise
}

func (h Handshake) hasCertificate() bool {
	return h.Trust != nil && h.State != nil && len(h.State.VerifiedChains) > 0
}

// Check refuses a client whose certificate has expired since, or whose CA was dropped. It may have a new
// certificate by now, so it is told to try again.
func (h Handshake) Check() error {
	if !h.hasCertificate() {
		return nil
	}
	if _, err := h.Trust.CheckClient(h.State.VerifiedChains); err != nil {
		return problem.New(wire.CodeNotReady, err.Error()+": connect again")
	}
	return nil
}

// Recheck refuses a caller whose credentials have ended since its request began.
func (c *Caller) Recheck() error {
	if !c.stillAuthenticated() {
		return c.credentialsEnded()
	}
	return c.Handshake.Check()
}

func (c *Caller) credentialsEnded() error {
	const why = "the credentials of this request expired or were revoked while it was open"
	c.auditRefusal(why)
	return problem.New(wire.CodeUnauthenticated, why)
}

// revocable reports whether the caller's access can end during a request: the cluster has permissions, or the caller
// used a client certificate.
func (c *Caller) revocable() bool { return c.Authorizer.access != nil || c.Handshake.hasCertificate() }

// stillMay says whether the same request on a new connection would be admitted now.
func (c *Caller) stillMay(a access.Action, name string) bool {
	return (c.unrestricted() || c.allowed(a, name)) && c.stillAuthenticated() && c.Handshake.Check() == nil
}

// StillWatches says whether the caller of a watch still may, and its credentials still hold.
func (c *Caller) StillWatches(prefix string) bool { return c.stillMay(access.Watch, prefix) }

// stillAuthenticated says whether what the caller has proved itself with would be accepted now.
func (c *Caller) stillAuthenticated() bool {
	if c.Authorizer.access == nil {
		return true
	}
	switch p := c.Authorizer.access.Policy(); {
	case p == c.Policy:
		return !access.Expired(c.Token.Expires)
	case c.Bearer != "":
		return p.ByToken(c.Bearer) == c.Principal
	case c.Certificate != "":
		return p.ByCertificate(c.Certificate) == c.Principal
	case c.NodeSecret != "":
		return slices.Contains(p.NodeSecrets(), c.NodeSecret)
	}
	return true
}

// A Wait watches over the permission and the credentials of a caller that waits for a lease.
type Wait struct {
	Context context.Context // ends when they are gone

	caller   *Caller
	name     string
	cancel   context.CancelFunc
	watching sync.WaitGroup
}

// Waiting prepares a Wait. The caller must End it.
func (c *Caller) Waiting(ctx context.Context, name string) *Wait {
	w := &Wait{caller: c, name: name}
	w.Context, w.cancel = context.WithCancel(ctx)
	return w
}

// Begin starts to watch.
func (w *Wait) Begin() {
	if w.caller.revocable() {
		w.watching.Go(w.watch)
	}
}

// End stops watching.
func (w *Wait) End() {
	w.cancel()
	w.watching.Wait()
}

// revoked reports whether the caller has lost its access, and so must not be given the lease.
func (w *Wait) revoked() bool { return !w.caller.stillMay(access.Acquire, w.name) }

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

// alarm fires at a time, or in a minute if that is sooner: the wall clock may be set meanwhile.
func alarm(at time.Time) <-chan time.Time {
	if at.IsZero() {
		return nil
	}
	return time.After(min(max(time.Until(at), time.Millisecond), time.Minute)) // a certificate is valid at its last instant
}

// Refusal says why the caller may not wait any more, and writes that down; nil: it may. It is for a
// waiter that has been withdrawn: its reason says that no attempt has a place or the lease.
//
// A dropped node secret ends a wait, too, and so does a certificate that is no longer valid. But that is
// no refusal: the client repeats its request, with a new certificate if it has one, and keeps its place.
func (w *Wait) Refusal() error {
	c := w.caller
	err := c.May(access.Acquire, w.name)
	if err == nil && !c.Node && !c.stillAuthenticated() {
		err = c.credentialsEnded()
	}
	if refusal, ok := errors.AsType[*problem.Error](err); ok {
		refusal.Reason = wire.ReasonCancelled
	}
	return err
}

// Explain is the error of a wait that has ended without a refusal. It says if the certificate has ended it.
func (w *Wait) Explain(err error) error {
	invalid, ok := errors.AsType[*problem.Error](w.caller.Handshake.Check())
	if !ok {
		return err
	}
	w.caller.auditRefusal(invalid.Detail)
	return problem.New(wire.CodeOutcomeUnknown, invalid.Detail+". The acquire may still have its place, or the lease")
}
