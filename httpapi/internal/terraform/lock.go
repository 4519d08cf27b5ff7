package terraform

import (
	"cmp"
	"context"

	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file serves Terraform's LOCK and UNLOCK requests.
//
// Terraform sends no idempotency keys, so this package derives them, in order to recognize retries: for an acquire from
// the lock's ID and the request's body, and for a release from the token (unlockKey). findLock looks up the requests
// that the cluster remembers under them. Its lockRecord has the token that the lock was granted (0 if none), and an
// unused idempotency key for the next acquire.

// LockedError refuses a LOCK. It describes the lock that is in the way, in the form that Terraform shows to its user.
type LockedError struct{ Lock wire.TerraformLock }

func (e *LockedError) Error() string { return "locked by " + e.Lock.Who }

// Lock locks a state. lock is the decoded body of the LOCK request, and body is its raw bytes.
//
// Terraform repeats a LOCK that was refused, and each repetition can get the lock. But once a lock was granted and has
// ended, a late duplicate of its LOCK (the same body, with the same time in Created) is refused, because nobody would
// unlock it.
func (b *Backend) Lock(ctx context.Context, c *service.Caller, req Request, lock *wire.TerraformLock, body []byte, ttlMS uint64) (r service.Result[*wire.TerraformLock], err error) {
	r.Value = lock
	if lock.ID == "" {
		return r, problem.Invalid("ID", "is required")
	}
	acquireRequest := wire.AcquireRequest{Holder: lock.Who, TTLMS: ttlMS, Slots: 1, Take: 1, Metadata: map[string]string{lockID: lock.ID, lockOperation: lock.Operation}}
	if err := cmp.Or(c.May(access.Acquire, req.Name), b.limits.CheckHolder("Who", lock.Who)); err != nil {
		return r, err
	}
	// Try again, up to maxTries times in all, if another request changed the lease between the read and the acquire.
	for range maxTries {
		r.Meta, err = b.tryLock(ctx, c, req, lock, body, acquireRequest)
		if code := codeOf(err); code != wire.CodeLeaseHeld && code != wire.CodeLeaseLost && code != wire.CodeCancelled {
			return r, err
		}
	}
	return r, problem.New(wire.CodeOverloaded, "the lock keeps changing hands: try again")
}

// tryLock reads the lease, and acquires it if it is free. If somebody else holds it, tryLock returns a *LockedError.
// If the lease changes between the read and the acquire, it returns the acquire's refusal, and Lock tries again.
func (b *Backend) tryLock(ctx context.Context, c *service.Caller, req Request, lock *wire.TerraformLock, body []byte, acquireRequest wire.AcquireRequest) (service.Meta, error) {
	var (
		record      lockRecord
		last        *fsm.Holder    // the last holder, or nil
		heldRefusal *problem.Error // what an acquire would get now, if any
		alreadyHeld bool           // the caller already holds a live lock with this ID
	)
	meta, err := b.service.Read(ctx, req.Attempt, service.LinearizableRead, func(s *fsm.State) {
		record, last, heldRefusal = findLock(s, c, req.Name, lock.ID, body), s.LastHolder(req.Name), service.Held(s, c, req.Name)
		alreadyHeld = checkLock(last, lock.ID) == nil && last.Principal == c.Principal && s.TimeLeftMS(req.Name, last.Token) > 0
	})
	req.Key = record.unusedKey
	switch {
	case err != nil:
		return meta, err
	case record.ended(last): // this very lock was granted before, and has ended
		return meta, &LockedError{wire.TerraformLock{ID: lock.ID + " (this lock has ended: a new one needs another ID, or another time in Created)", Who: lock.Who}}
	case alreadyHeld:
		// The lock was granted, but the answer was lost. Retry the acquire under its original idempotency key, or else the
		// leader would cancel the grant as undelivered.
		var ok bool
		if req.Key, ok = grantKey(last, lock.ID); !ok { // it was granted without a derived idempotency key
			return b.confirm(ctx, c, req, last.Token)
		}
	case heldRefusal != nil:
		return meta, lockedBy(last, heldRefusal)
	}
	acquire := service.Acquire{Attempt: req.Attempt, Name: req.Name, AcquireRequest: acquireRequest}
	acquire.Options.Disconnected = req.Disconnected
	result, err := b.service.Acquire(ctx, c, acquire)
	if alreadyHeld && codeOf(err) == wire.CodeKeyReused { // the same lock, but with another TTL or holder's label
		return b.confirm(ctx, c, req, last.Token)
	}
	return service.Meta{Index: result.Index}, err
}

// confirm renews a lock whose acquire can't be retried. Like a retry, a renewal tells the leader that the grant has
// reached its client, so the leader does not cancel it.
func (b *Backend) confirm(ctx context.Context, c *service.Caller, req Request, token uint64) (service.Meta, error) {
	renewal := document.Renew{RenewRequest: wire.RenewRequest{Token: token}}
	result, err := b.service.Renew(ctx, c, service.Renew{Attempt: req.unremembered(), Name: req.Name, Renew: renewal})
	return service.Meta{Index: result.Index}, err
}

// lockedBy returns the *LockedError for a lease that is not free. last is its last holder, or nil, and heldRefusal
// is what an acquire would get.
func lockedBy(last *fsm.Holder, heldRefusal *problem.Error) error {
	var other wire.TerraformLock
	if heldRefusal.Holder != nil {
		other.Who = *heldRefusal.Holder
	}
	if last != nil && last.Token == heldRefusal.HolderToken {
		other.ID, other.Operation = metadataOf(last, lockID), metadataOf(last, lockOperation)
	}
	// Of this answer, Terraform shows its user only the ID, so append the explanation to it. The ID comes first,
	// because people copy it.
	other.ID = cmp.Or(other.ID, "none") + " (" + heldRefusal.Detail + ")"
	return &LockedError{other}
}

// Unlock releases the lock with the given ID. body is the raw body of the UNLOCK request.
//
// 'terraform force-unlock' sends no ID (OpenTofu's command does), and then the lock is released whoever holds it. That
// does no harm, because the former holder can no longer save its state.
func (b *Backend) Unlock(ctx context.Context, c *service.Caller, req Request, id string, body []byte) (service.Result[*wire.Released], error) {
	notReleased := service.Result[*wire.Released]{Value: &wire.Released{}}
	if err := c.MayRelease(req.Name); err != nil {
		return notReleased, err
	}
	var (
		holder          *fsm.Holder // the last holder, or nil
		record          lockRecord
		alreadyUnlocked bool // an earlier UNLOCK by the caller has released this lock
	)
	if _, err := b.service.Read(ctx, req.Attempt, service.LinearizableRead, func(s *fsm.State) {
		holder, record = s.LastHolder(req.Name), findLock(s, c, req.Name, id, body)
		token := record.token
		// An UNLOCK's body may contain only the ID, and then findLock finds no grant. If the last holder does not have
		// this ID either, take the token of the caller's latest remembered lock with this ID.
		if token == 0 && checkLock(holder, id) != nil {
			token = newestToken(s, c, req.Name, id)
		}
		alreadyUnlocked = token != 0 && service.ReleasedUnder(s, c, req.Name, unlockKey(token))
	}); err != nil {
		return notReleased, err
	}
	if holder == nil { // nothing to release; that is an error only if a lease from before a restore or recovery blocks the name
		return notReleased, b.service.CheckNotBlocked(ctx, req.Name)
	}
	req.Key = unlockKey(holder.Token)
	if id != "" {
		// hasGrantKey is true if the last holder acquired the lease under an idempotency key that was derived from this
		// ID.
		_, hasGrantKey := grantKey(holder, id)
		// The lock is superseded if the last holder has another ID. It is also superseded if the ID is the same, but
		// the lock with this body was granted another token than the last holder's.
		superseded := checkLock(holder, id) != nil || hasGrantKey && record.token != 0 && record.token != holder.Token
		switch {
		case superseded && (alreadyUnlocked || record.unlocked): // this is a retry of an UNLOCK that succeeded
			return notReleased, nil
		case superseded:
			return notReleased, lockEnded(holder, id)
		case !hasGrantKey && !record.unlocked: // the lock was granted without a derived idempotency key
			// Such a grant can't be looked up. So release it under an idempotency key that is derived from the body.
			// The remembered release (record.unlocked) then shows that this lock has ended.
			req.Key = record.firstUnlock
		}
	}
	return b.service.Release(ctx, c, service.Release{Attempt: req.Attempt, Name: req.Name, ReleaseRequest: wire.ReleaseRequest{Token: holder.Token}, Forced: id == ""})
}

// checkLock returns nil if the last holder has the lock with the given ID, and a refusal otherwise. holder may be nil.
func checkLock(holder *fsm.Holder, id string) error {
	if holder != nil && metadataOf(holder, lockID) == id {
		return nil
	}
	return lockEnded(holder, id)
}

// lockEnded returns the lease_lost refusal for a lock ID that is not that of the last holder. holder may be nil.
func lockEnded(holder *fsm.Holder, id string) error {
	p := &problem.Error{Code: wire.CodeLeaseLost, Reason: wire.ReasonEnded, LastToken: new(uint64), Detail: "lock " + shownID(id) + " has ended"}
	if holder != nil {
		p.Reason, *p.LastToken, p.Detail = wire.ReasonSuperseded, holder.Token, p.Detail+"; "+holder.Holder+" has locked the state since"
	}
	return p
}

// shownID returns a lock ID for use in a message. It shortens an ID that is too long to fit into the body of a LOCK.
func shownID(id string) string { return problem.Excerpt(id, service.DefaultLimits().MetadataBytes) }

func metadataOf(holder *fsm.Holder, key string) string { return service.Metadata(holder.Metadata)[key] }
