package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"fencepost/client"
)

// An admin has leases and keys of its own. To unblock or release those of the workers would end a
// lease that its holder believes in.
const (
	managedLease  = "managed/owner"
	rivalLease    = "managed/rival"
	managedPrefix = "tf/managed/"    // so that the leader checks each deletion for a Terraform state
	managedTTL    = 30 * time.Second // so that a restore finds the lease held
)

// admin unblocks names, releases a lease by force, deletes by prefix and reports backups.
type admin struct {
	l      *load
	r      *rand.Rand
	c      *client.Client
	forced *forcedReleases
	values int // written
}

func (l *load) runAdmin() {
	forced, err := newForcedReleases(l.w)
	if err != nil {
		l.w.must(err)
		return
	}
	defer forced.close()
	a := &admin{l: l, r: l.w.newRand(), c: l.connect("admin"), forced: forced}
	defer a.c.Close()
	for l.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(l.ctx, 15*time.Second)
		a.free(ctx)
		a.deleteUnderItsOwner(ctx)
		cancel()
		l.pause(a.r, between(a.r, 50*time.Millisecond, 300*time.Millisecond))
	}
}

// free takes the lease from whoever has it, or had it before a restore.
func (a *admin) free(ctx context.Context) {
	once := client.WithIdempotencyKey(ctx, a.newKey())
	for range 1 + a.r.IntN(2) {
		_, _ = a.c.Unblock(once, client.UnblockRequest{Name: managedLease})
	}
	if l, err := a.c.GetLease(ctx, managedLease); err == nil && l.Held {
		a.forced.release(ctx, managedLease, l.Token, a.newKey())
	}
}

// deleteUnderItsOwner deletes keys whose watermark is older than their owner's token. Then it waits
// for the floor to pass that watermark, and lets another lease try to take a key (P16).
func (a *admin) deleteUnderItsOwner(ctx context.Context) {
	key := managedPrefix + strconv.Itoa(a.r.IntN(3))
	first, err := a.c.Grant(ctx, managedLease, client.TTL(managedTTL))
	if err != nil {
		return
	}
	a.put(ctx, key, first.Token)
	a.forced.release(ctx, managedLease, first.Token, a.newKey())
	owner, err := a.c.Grant(ctx, managedLease, client.TTL(managedTTL))
	if err != nil {
		return
	}
	_, _ = a.c.Get(ctx, key)
	a.unlessRefused(ctx, func(ctx context.Context) { _, _ = a.c.DeletePrefix(ctx, managedPrefix, client.DeletePrefixOptions{}) })
	a.unlessRefused(ctx, func(ctx context.Context) { _ = a.c.BackupSaved(ctx, "sim", owner.Token) })
	rest(ctx, between(a.r, time.Second, 6*time.Second))
	if rival, err := a.c.Grant(ctx, rivalLease, client.TTL(time.Second)); err == nil {
		a.put(ctx, key, rival.Token)
		_, _ = a.c.Release(ctx, rivalLease, rival.Token)
	}
	_, _ = a.c.Renew(ctx, managedLease, owner.Token, managedTTL)
}

// unlessRefused bounds a call that the cluster refuses until all members are recorded.
func (a *admin) unlessRefused(ctx context.Context, call func(context.Context)) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	call(ctx)
}

func (a *admin) put(ctx context.Context, key string, token uint64) {
	a.values++
	_, _ = a.c.Put(ctx, key, fmt.Appendf(nil, "admin/%d", a.values), client.Write{Token: token})
}

func (a *admin) newKey() string { return "admin-" + strconv.FormatUint(a.r.Uint64(), 36) }
