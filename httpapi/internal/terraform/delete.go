package terraform

import (
	"context"
	"slices"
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
	w := writer{Request: q, backend: b, caller: c}
	if lock == "" {
		if err := w.acquire(ctx, "deleting the state"); err != nil {
			return r, err
		}
		defer w.release(ctx)
	} else {
		h, err := b.lastHolder(ctx, q)
		if err == nil {
			err = checkLock(h, lock)
		}
		if err != nil {
			return r, err
		}
		w.token = h.Token
	}
	unlock, err := b.names.lock(ctx, q.Name)
	if err != nil {
		return r, err
	}
	defer unlock()
	have, err := w.inventory(ctx)
	if err != nil {
		return r, err
	}
	last := remove(q.Name+lastKey, versionOf(have.last))
	if onlyEarlier {
		last.Kind = fsmpb.WriteOp_KIND_FENCE
	}
	// If the newest state is damaged, the one before it stays in its place.
	states := have.clear(func(t *slot) bool { return !onlyEarlier || slices.Index(have.runs, t) != 0 })
	done, err := w.write(ctx, append(states, last, remove(q.Name+nextKey, versionOf(have.next)))...)
	if r.Index = done.Index; err != nil {
		return r, retryable(err)
	}
	r.Value = &wire.Deleted{Key: q.Name, Deleted: slices.ContainsFunc(done.Value.Ops, (*fsmpb.OpOutcome).GetDeleted), Watermark: w.token}
	if r.Value.Deleted {
		b.log.Info("deleted a Terraform state", "name", q.Name, "only_earlier", onlyEarlier, "principal", c.Principal, "from", c.From)
	}
	return r, nil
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
