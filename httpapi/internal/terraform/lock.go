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

// LockedError has the lock of whoever has it, as Terraform shows it.
type LockedError struct{ Lock wire.TerraformLock }

func (e *LockedError) Error() string { return "locked by " + e.Lock.Who }

// Lock locks a state. Terraform repeats a LOCK that was refused, and that is a new try. A duplicate,
// which has the same body with the same time, is refused after the lock's end: nobody would unlock it.
func (b *Backend) Lock(ctx context.Context, c *service.Caller, q Request, lock *wire.TerraformLock, body []byte, ttlMS uint64) (r service.Result[*wire.TerraformLock], err error) {
	r.Value = lock
	if lock.ID == "" {
		return r, problem.Invalid("ID", "is required")
	}
	ask := wire.AcquireRequest{Holder: lock.Who, TTLMS: ttlMS, Slots: 1, Take: 1, Metadata: map[string]string{lockID: lock.ID, lockOperation: lock.Operation}}
	if err := cmp.Or(c.May(access.Acquire, q.Name), b.limits.CheckHolder("Who", lock.Who)); err != nil {
		return r, err
	}
	for range tries {
		r.Meta, err = b.tryLock(ctx, c, q, lock, body, ask)
		if code := codeOf(err); code != wire.CodeLeaseHeld && code != wire.CodeLeaseLost && code != wire.CodeCancelled {
			return r, err
		}
	}
	return r, problem.New(wire.CodeOverloaded, "the lock keeps changing hands: try again")
}

// tryLock returns the refusal of an acquire if the lease has changed since it looked.
func (b *Backend) tryLock(ctx context.Context, c *service.Caller, q Request, lock *wire.TerraformLock, body []byte, ask wire.AcquireRequest) (service.Meta, error) {
	var (
		record lockRecord
		last   *fsm.Holder
		held   *problem.Error
		live   bool // the caller has the lock under this ID
	)
	meta, err := b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) {
		record, last, held = findLock(s, c, q.Name, lock.ID, body), s.LastHolder(q.Name), service.Held(s, c, q.Name)
		live = checkLock(last, lock.ID) == nil && last.Principal == c.Principal && s.TimeLeftMS(q.Name, last.Token) > 0
	})
	q.Key = record.unused
	switch {
	case err != nil:
		return meta, err
	case record.ended(last):
		return meta, &LockedError{wire.TerraformLock{ID: lock.ID + " (this lock has ended: a new one needs another ID, or another time in Created)", Who: lock.Who}}
	case live: // the first answer was lost. Without the repetition, the leader would cancel the grant
		var ok bool
		if q.Key, ok = grantKey(last, lock.ID); !ok {
			return b.confirm(ctx, c, q, last.Token)
		}
	case held != nil:
		return meta, lockedBy(last, held)
	}
	acquire := service.Acquire{Attempt: q.Attempt, Name: q.Name, AcquireRequest: ask}
	acquire.Options.Disconnected = q.Disconnected
	got, err := b.service.Acquire(ctx, c, acquire)
	if live && codeOf(err) == wire.CodeKeyReused { // the same lock, with another TTL or label
		return b.confirm(ctx, c, q, last.Token)
	}
	return service.Meta{Index: got.Index}, err
}

// confirm renews a lock whose acquire can't be repeated. That, too, tells the leader that the grant has
// reached its client, so it is not cancelled.
func (b *Backend) confirm(ctx context.Context, c *service.Caller, q Request, token uint64) (service.Meta, error) {
	renewal := document.Renew{RenewRequest: wire.RenewRequest{Token: token}}
	got, err := b.service.Renew(ctx, c, service.Renew{Attempt: q.unremembered(), Name: q.Name, Renew: renewal})
	return service.Meta{Index: got.Index}, err
}

func lockedBy(last *fsm.Holder, held *problem.Error) error {
	var other wire.TerraformLock
	if held.Holder != nil {
		other.Who = *held.Holder
	}
	if last != nil && last.Token == held.Token {
		other.ID, other.Operation = metadataOf(last, lockID), metadataOf(last, lockOperation)
	}
	other.ID = cmp.Or(other.ID, "none") + " (" + held.Detail + ")" // Terraform shows nothing else; people copy the ID
	return &LockedError{other}
}

// Unlock ends the lock with this ID. 'terraform force-unlock' sends none (OpenTofu's does), and then
// the lock is released whoever has it. Its holder can't save its state any more, so that does no harm.
func (b *Backend) Unlock(ctx context.Context, c *service.Caller, q Request, id string, body []byte) (service.Result[*wire.Released], error) {
	none := service.Result[*wire.Released]{Value: &wire.Released{}}
	if err := c.MayRelease(q.Name); err != nil {
		return none, err
	}
	var (
		h        *fsm.Holder
		record   lockRecord
		repeated bool // the caller has ended this lock by an UNLOCK
	)
	if _, err := b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) {
		h, record = s.LastHolder(q.Name), findLock(s, c, q.Name, id, body)
		token := record.token
		if token == 0 && checkLock(h, id) != nil { // the body may have only the ID
			token = newestToken(s, c, q.Name, id)
		}
		repeated = token != 0 && service.ReleasedUnder(s, c, q.Name, unlockKey(token))
	}); err != nil {
		return none, err
	}
	if h == nil {
		return none, b.service.CheckNotBlocked(ctx, q.Name)
	}
	q.Key = unlockKey(h.Token)
	if id != "" {
		_, keyed := grantKey(h, id)
		superseded := checkLock(h, id) != nil || keyed && record.token != 0 && record.token != h.Token
		switch {
		case superseded && (repeated || record.unlocked):
			return none, nil
		case superseded:
			return none, lockEnded(h, id)
		case !keyed && !record.unlocked:
			q.Key = record.firstUnlock
		}
	}
	return b.service.Release(ctx, c, service.Release{Attempt: q.Attempt, Name: q.Name, ReleaseRequest: wire.ReleaseRequest{Token: h.Token}, Forced: id == ""})
}

// checkLock is nil if the lock with this ID is the last one.
func checkLock(h *fsm.Holder, id string) error {
	if h != nil && metadataOf(h, lockID) == id {
		return nil
	}
	return lockEnded(h, id)
}

// lockEnded is the refusal of a lock that is not that of the last holder, which may be nil.
func lockEnded(h *fsm.Holder, id string) error {
	p := &problem.Error{Code: wire.CodeLeaseLost, Reason: wire.ReasonEnded, LastToken: new(uint64), Detail: "lock " + id + " has ended"}
	if h != nil {
		p.Reason, *p.LastToken, p.Detail = wire.ReasonSuperseded, h.Token, p.Detail+"; "+h.Holder+" has locked the state since"
	}
	return p
}

func metadataOf(h *fsm.Holder, key string) string { return service.Metadata(h.Metadata)[key] }
