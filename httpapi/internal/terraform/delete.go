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

const (
	// ownLockTTL is for a lock that fencepost takes itself. It runs out only if the leader fails meanwhile.
	ownLockTTL = 10 * time.Second
	// cleanupBound is how long a cleanup may take that no client waits for.
	cleanupBound = 5 * time.Second
)

// Delete removes all states of a name in one write, or only the earlier ones. Without the ID of a lock
// it takes the lock itself. So it fails while somebody works, and a former holder can't bring the state back.
func (b *Backend) Delete(ctx context.Context, c *service.Caller, q Request, lock string, onlyEarlier bool) (r service.Result[*wire.Deleted], err error) {
	if err := c.May(access.Write, q.Name); err != nil {
		return r, err
	}
	if _, err := b.service.KeyAtLeader(q.Attempt, 0); err != nil { // a follower makes a key, too
		return r, err
	}
	unlock, err := b.names.lock(ctx, q.Name)
	if err != nil {
		return r, err
	}
	defer unlock()
	var (
		w       = writer{Request: q, backend: b, caller: c}
		digest  = service.NewDigest("DELETE " + q.Name).Text(lock).Text(strconv.FormatBool(onlyEarlier))
		holder  *fsm.Holder
		decided *fsmpb.Outcome
	)
	r.Meta, err = b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) {
		holder, decided = s.LastHolder(q.Name), s.Decided(c.Principal, digest.Request(q.Key))
	})
	switch {
	case err != nil:
		return r, err
	case len(decided.GetOps()) > 0: // a repetition must not delete what was saved since
		r.Value = deleted(q.Name, decided)
		return r, nil
	case lock == "":
		if err := w.acquire(ctx, "deleting the state"); err != nil {
			return r, err
		}
		defer w.release(ctx)
	case checkLock(holder, lock) != nil:
		return r, lockEnded(holder, lock)
	default:
		w.token = holder.Token
	}
	done, err := w.deleteStates(ctx, digest, onlyEarlier)
	r.Meta = done.Meta
	if err != nil {
		return r, err
	}
	if r.Value = deleted(q.Name, done.Value); r.Value.Deleted {
		b.log.Info("deleted a Terraform state", "name", q.Name, "only_earlier", onlyEarlier, "principal", c.Principal, "from", c.From)
	}
	return r, nil
}

// deleteStates is remembered under the request's Idempotency-Key.
func (w writer) deleteStates(ctx context.Context, d service.Digest, onlyEarlier bool) (r service.Result[*fsmpb.Outcome], err error) {
	have, err := w.inventory(ctx)
	if err != nil {
		return r, err
	}
	last := remove(w.Name+lastKey, versionOf(have.last))
	if onlyEarlier {
		// If the newest state is damaged, the earlier ones are all that is left.
		if _, err := w.backend.read(ctx, w.Request, 0); err != nil && codeOf(err) != wire.CodeNotFound {
			return r, err
		}
		last.Kind = fsmpb.WriteOp_KIND_FENCE
	}
	states := have.clear(func(t *slot) bool { return !onlyEarlier || slices.Index(have.runs, t) != 0 })
	return w.writeOnce(ctx, w.Attempt, d, append(states, last, remove(w.Name+nextKey, versionOf(have.next))))
}

func deleted(name string, o *fsmpb.Outcome) *wire.Deleted {
	d := &wire.Deleted{Key: name}
	for _, op := range o.Ops {
		d.Deleted, d.Watermark = d.Deleted || op.Deleted, max(d.Watermark, op.Watermark)
	}
	return d
}

// dropUnfinished deletes the parts of an upload that has no head. It is safe even if that head is
// still on its way: of the two writes, the later one fails.
func (w writer) dropUnfinished(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupBound)
	defer cancel()
	have, err := w.inventory(ctx)
	if err != nil || have.next == nil {
		return err
	}
	_, err = w.write(ctx, append(have.clear(func(t *slot) bool { return t.head == nil }), remove(have.next.Key, versionOf(have.next)))...)
	return err
}

func (w writer) inventory(ctx context.Context) (have *inventory, err error) {
	_, err = w.backend.service.Read(ctx, w.Attempt, false, func(s *fsm.State) { have = takeInventory(s, w.Name) })
	return have, err
}

// acquire takes the lock for fencepost itself.
func (w *writer) acquire(ctx context.Context, purpose string) error {
	got, err := w.backend.service.Acquire(ctx, w.caller, service.Acquire{Attempt: w.unremembered(), Name: w.Name, AcquireRequest: wire.AcquireRequest{
		Holder: "fencepost (" + purpose + ")", TTLMS: uint64(ownLockTTL.Milliseconds()), Slots: 1, Take: 1,
	}})
	if err == nil {
		w.token = got.Value.Token
	}
	return err
}

func (w writer) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupBound)
	defer cancel()
	// If this fails, the lock expires.
	_, _ = w.backend.service.Release(ctx, w.caller, service.Release{Attempt: w.unremembered(), Name: w.Name, ReleaseRequest: wire.ReleaseRequest{Token: w.token}})
}
