package terraform

import (
	"context"
	"slices"
	"strconv"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file deletes states, and the remains of interrupted uploads. A writer changes a name's keys with one lock's
// token. An inventory lists those keys at one moment, and inv.runs has the slots of the kept states, newest first.
//
// A name also has two marker keys. lastKey (inv.last) is written with every head. nextKey (inv.next) exists while an
// upload has written parts, but no head yet. The second argument of deleteOp is the version that the key must have.

const (
	// ownLockTTL is the TTL of a lock that fencepost takes for itself. Such a lock expires only if the leader fails
	// before it has released the lock.
	ownLockTTL = 10 * time.Second
	// cleanupTimeout bounds a cleanup that continues even if the client has disconnected.
	cleanupTimeout = 5 * time.Second
)

// Delete deletes all states of a name in one write. With onlyEarlier, it keeps the newest state.
//
// lock is the ID of the caller's lock. If it is "", Delete takes the lock itself. So it fails while a run holds the
// lock, and a former holder can't save the state again afterwards.
func (b *Backend) Delete(ctx context.Context, c *service.Caller, req Request, lock string, onlyEarlier bool) (r service.Result[*wire.Deleted], err error) {
	if err := c.May(access.Write, req.Name); err != nil {
		return r, err
	}
	// Call KeyAtLeader only for its error, which makes a follower forward the request with an idempotency key.
	if _, err := b.service.KeyAtLeader(req.Attempt, service.NoWait); err != nil {
		return r, err
	}
	unlock, err := b.nameLocks.lock(ctx, req.Name)
	if err != nil {
		return r, err
	}
	defer unlock()
	var (
		w       = writer{Request: req, backend: b, caller: c}
		digest  = service.NewDigest("DELETE " + req.Name).Text(lock).Text(strconv.FormatBool(onlyEarlier))
		holder  *fsm.Holder
		decided *fsmpb.Outcome // the outcome of an earlier attempt of this request, if any
	)
	r.Meta, err = b.service.Read(ctx, req.Attempt, service.LinearizableRead, func(s *fsm.State) {
		holder, decided = s.LastHolder(req.Name), s.Decided(c.Principal, digest.Request(req.Key))
	})
	switch {
	case err != nil:
		return r, err
	case len(decided.GetOps()) > 0: // an earlier attempt succeeded; a retry must not delete what was saved since
		r.Value = deletedAnswer(req.Name, decided)
		return r, nil
	case lock == "":
		if err := w.acquire(ctx, "deleting the state"); err != nil {
			return r, err
		}
		defer w.release(ctx)
	case checkLock(holder, lock) != nil: // the last holder has another lock ID, or there is none
		return r, lockEnded(holder, lock)
	default:
		w.token = holder.Token
	}
	written, err := w.deleteStates(ctx, digest, onlyEarlier)
	r.Meta = written.Meta
	if err != nil {
		return r, err
	}
	r.Value = deletedAnswer(req.Name, written.Value)
	if r.Value.Deleted {
		b.log.Info("deleted a Terraform state", "name", req.Name, "only_earlier", onlyEarlier, "principal", c.Principal, "from", c.From)
	}
	return r, nil
}

// deleteStates proposes the write that deletes the states. The cluster remembers it under the request's idempotency
// key.
func (w writer) deleteStates(ctx context.Context, d service.Digest, onlyEarlier bool) (r service.Result[*fsmpb.Outcome], err error) {
	inv, err := w.inventory(ctx)
	if err != nil {
		return r, err
	}
	lastKeyOp := deleteOp(w.Name+lastKey, versionOf(inv.last))
	keepNewest := false
	if onlyEarlier {
		const newest = 0
		// Refuse if the newest state is damaged, because the earlier ones are then all that is left.
		_, err := w.backend.read(ctx, w.Request, newest)
		if err != nil && codeOf(err) != wire.CodeNotFound {
			return r, err
		}
		keepNewest = err == nil                   // an interrupted deletion by prefix leaves only earlier states
		lastKeyOp.Kind = fsmpb.WriteOp_KIND_FENCE // keep lastKey, and only check its version
	}
	// Delete all slots or, with onlyEarlier, all but that of the newest state.
	ops := inv.deleteOps(func(sl *slot) bool { return !keepNewest || slices.Index(inv.runs, sl) != 0 })
	return w.writeOnce(ctx, w.Attempt, d, append(ops, lastKeyOp, deleteOp(w.Name+nextKey, versionOf(inv.next))))
}

// deletedAnswer returns the answer to a deletion, given the outcome of its write: whether any key was deleted, and the
// highest watermark of the keys.
func deletedAnswer(name string, o *fsmpb.Outcome) *wire.Deleted {
	d := &wire.Deleted{Key: name}
	for _, op := range o.Ops {
		d.Deleted, d.Watermark = d.Deleted || op.Deleted, max(d.Watermark, op.Watermark)
	}
	return d
}

// dropUnfinished deletes the parts that an unfinished upload has written without a head. That is safe even if the
// write of that head is still in flight: both writes demand the same version of nextKey, so the later one fails.
func (w writer) dropUnfinished(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	inv, err := w.inventory(ctx)
	if err != nil || inv.next == nil {
		return err
	}
	_, err = w.write(ctx, append(inv.deleteOps(func(sl *slot) bool { return sl.head == nil }), deleteOp(inv.next.Key, versionOf(inv.next)))...)
	return err
}

// inventory returns the name's current keys, from a linearizable read.
func (w writer) inventory(ctx context.Context) (inv *inventory, err error) {
	_, err = w.backend.service.Read(ctx, w.Attempt, service.LinearizableRead, func(s *fsm.State) { inv = takeInventory(s, w.Name) })
	return inv, err
}

// acquire takes the lock for fencepost itself, and stores its token in w. purpose appears in the holder's label.
// The acquire is unremembered: it has no idempotency key, so each call is a new request.
func (w *writer) acquire(ctx context.Context, purpose string) error {
	acquired, err := w.backend.service.Acquire(ctx, w.caller, service.Acquire{Attempt: w.unremembered(), Name: w.Name, AcquireRequest: wire.AcquireRequest{
		Holder: "fencepost (" + purpose + ")", TTLMS: uint64(ownLockTTL.Milliseconds()), Slots: 1, Take: 1,
	}})
	if err == nil {
		w.token = acquired.Value.Token
	}
	return err
}

// release releases the lock that acquire took, even if ctx is done.
func (w writer) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	// If this fails, the lock expires.
	_, _ = w.backend.service.Release(ctx, w.caller, service.Release{Attempt: w.unremembered(), Name: w.Name, ReleaseRequest: wire.ReleaseRequest{Token: w.token}})
}
