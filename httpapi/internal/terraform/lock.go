package terraform

import (
	"cmp"
	"context"

	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// LockedError has the lock of whoever has it, as Terraform shows it.
type LockedError struct{ Lock wire.TerraformLock }

func (e *LockedError) Error() string { return "locked by " + e.Lock.Who }

// Lock locks a state. Terraform repeats a LOCK that was refused, and that is a new try. A duplicate
// that arrives after the lock's end is refused: nobody would unlock it.
func (b *Backend) Lock(ctx context.Context, c *service.Caller, q Request, lock *wire.TerraformLock, ttlMS uint64) (r service.Result[*wire.TerraformLock], err error) {
	r.Value = lock
	if lock.ID == "" {
		return r, problem.Invalid("ID", "is required")
	}
	ask := wire.AcquireRequest{Holder: lock.Who, TTLMS: ttlMS, Slots: 1, Take: 1, Metadata: map[string]string{lockID: lock.ID, lockOperation: lock.Operation}}
	if err := cmp.Or(c.May(access.Acquire, q.Name), b.limits.CheckHolder("Who", lock.Who)); err != nil {
		return r, err
	}
	for range tries {
		r.Meta, err = b.tryLock(ctx, c, q, lock, ask)
		if code := codeOf(err); code != wire.CodeLeaseHeld && code != wire.CodeLeaseLost && code != wire.CodeCancelled {
			return r, err
		}
	}
	return r, problem.New(wire.CodeOverloaded, "the lock keeps changing hands: try again")
}

// tryLock returns the refusal of an acquire if the lease has changed since it looked.
func (b *Backend) tryLock(ctx context.Context, c *service.Caller, q Request, lock *wire.TerraformLock, ask wire.AcquireRequest) (service.Meta, error) {
	var (
		record lockRecord
		last   *fsm.Holder
		held   *problem.Error
		live   bool
	)
	meta, err := b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) {
		record, last, held = findLock(s, c, q.Name, lock.ID), s.LastHolder(q.Name), service.Held(s, c, q.Name)
		live = s.TimeLeftMS(q.Name, record.token) > 0
	})
	own := last != nil && metadataOf(last, lockID) == lock.ID && last.Principal == c.Principal
	switch q.Key = record.unused; {
	case err != nil:
		return meta, err
	case live: // the first answer was lost. Without the repetition, the leader would cancel the grant
		q.Key = record.granted
	case own && held != nil && last.Token != record.token && last.Token == held.Token: // an older leader has granted it
		return meta, nil
	case !own && record.token != 0:
		return meta, &LockedError{wire.TerraformLock{ID: lock.ID + " (this lock has ended, and its ID cannot lock again: run the command again)", Who: lock.Who}}
	case held != nil:
		return meta, lockedBy(last, held)
	}
	got, err := b.service.Acquire(ctx, c, service.Acquire{Attempt: q.Attempt, Name: q.Name, AcquireRequest: ask})
	if live && codeOf(err) == wire.CodeKeyReused { // the same lock, with another TTL or label
		err = nil
	}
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
func (b *Backend) Unlock(ctx context.Context, c *service.Caller, q Request, id string) (service.Result[*wire.Released], error) {
	none := service.Result[*wire.Released]{Value: &wire.Released{}}
	if err := c.MayRelease(q.Name); err != nil {
		return none, err
	}
	h, err := b.lastHolder(ctx, q)
	if err == nil && h != nil && id != "" {
		if err = checkLock(h, id); err != nil && b.wasUnlocked(ctx, c, q.Name, id) {
			return none, nil // a repetition, and somebody else has locked since
		}
	}
	if err != nil {
		return none, err
	}
	if h == nil {
		return none, b.service.CheckNotBlocked(ctx, q.Name)
	}
	q.Key = unlockKey(h.Token)
	return b.service.Release(ctx, c, service.Release{Attempt: q.Attempt, Name: q.Name, ReleaseRequest: wire.ReleaseRequest{Token: h.Token}})
}

// lastHolder is whoever had the lock last, if that one can still save a state; nil: nobody.
func (b *Backend) lastHolder(ctx context.Context, q Request) (h *fsm.Holder, err error) {
	_, err = b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) { h = s.LastHolder(q.Name) })
	return h, err
}

// checkLock is nil if the lock with this ID is the last one.
func checkLock(h *fsm.Holder, id string) error {
	if h != nil && metadataOf(h, lockID) == id {
		return nil
	}
	p := &problem.Error{Code: wire.CodeLeaseLost, Reason: wire.ReasonEnded, LastToken: new(uint64), Detail: "lock " + id + " has ended"}
	if h != nil {
		p.Reason, *p.LastToken, p.Detail = wire.ReasonSuperseded, h.Token, p.Detail+"; "+h.Holder+" has locked the state since"
	}
	return p
}

func metadataOf(h *fsm.Holder, key string) string { return service.Metadata(h.Metadata)[key] }
