package terraform

import (
	"cmp"
	"context"
	"errors"

	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// LockedError has the lock of whoever has it, as Terraform shows it.
type LockedError struct{ Lock wire.TerraformLock }

func (e *LockedError) Error() string { return "locked by " + e.Lock.Who }

// Lock locks a state. Terraform repeats a LOCK that was refused, and that is a new try.
func (b *Backend) Lock(ctx context.Context, c *service.Caller, q Request, lock *wire.TerraformLock, ttlMS uint64) (service.Result[*wire.TerraformLock], error) {
	r := service.Result[*wire.TerraformLock]{Value: lock}
	if lock.ID == "" {
		return r, problem.Invalid("ID", "is required")
	}
	if err := b.limits.CheckHolder("Who", lock.Who); err != nil {
		return r, err
	}
	got, err := b.service.Acquire(ctx, c, service.Acquire{Attempt: q.unremembered(), Name: q.Name, AcquireRequest: wire.AcquireRequest{
		Holder: lock.Who, TTLMS: ttlMS, Slots: 1, Take: 1, Metadata: map[string]string{lockID: lock.ID, lockOperation: lock.Operation},
	}})
	r.Meta = got.Meta
	held, ok := errors.AsType[*problem.Error](err)
	if !ok || held.Code != wire.CodeLeaseHeld {
		return r, err
	}
	h, err := b.lastHolder(ctx, q)
	if err != nil {
		return r, err
	}
	var other wire.TerraformLock
	if held.Holder != nil {
		other.Who = *held.Holder
	}
	if h != nil && h.Token == held.Token {
		other.ID, other.Operation = metadataOf(h, lockID), metadataOf(h, lockOperation)
	}
	if other.ID == lock.ID && h.Principal == c.Principal {
		return r, nil // a repetition, since the first answer was lost
	}
	other.ID = cmp.Or(other.ID, "none") + " (" + held.Detail + ")" // Terraform shows nothing else; people copy the ID
	return r, &LockedError{other}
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
		err = checkLock(h, id)
	}
	if err != nil {
		return none, err
	}
	if h == nil {
		return none, b.service.CheckNotBlocked(ctx, q.Name)
	}
	return b.service.Release(ctx, c, service.Release{Attempt: q.unremembered(), Name: q.Name, ReleaseRequest: wire.ReleaseRequest{Token: h.Token}})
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
