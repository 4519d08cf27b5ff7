package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fencepost/client"
	"fencepost/fsm"
)

const (
	keyCreatedAgain  = "a key is deleted, forgotten and created again, and refuses an older holder throughout"
	heldKeepsRecords = "a lease that is held throughout keeps a deleted key's record beyond the retention"

	// olderWritesEvery is how often an older holder tries to write a deleted key.
	olderWritesEvery = 5 * time.Second
)

// createAndDelete leaves the record of an open key, with the watermark of a new token that is then released.
func (l *longRun) createAndDelete(key string) {
	name := "deleter/" + key
	write := client.Write{Token: l.grant(name, 2*retention), Open: true}
	l.insist("put-"+key, func(ctx context.Context) error {
		_, err := l.c.Put(ctx, key, []byte("first"), write)
		return err
	})
	l.insist("delete-"+key, func(ctx context.Context) error {
		_, err := l.c.Delete(ctx, key, client.Write{Token: write.Token})
		return err
	})
	l.release(name, write.Token)
}

func (l *longRun) release(name string, token uint64) {
	l.insist("release-"+name, func(ctx context.Context) error {
		_, err := l.c.Release(ctx, name, token)
		return err
	})
}

// refuses lets a holder write a key that a newer token has deleted. It reports whether the refusal arrived.
func (l *longRun) refuses(key string, older uint64) bool {
	ctx, cancel := context.WithTimeout(l.ctx, attemptBound)
	defer cancel()
	_, err := l.c.Put(ctx, key, []byte("older"), client.Write{Token: older, Open: true})
	if decided(err) && !errors.Is(err, client.ErrStale) {
		l.fail("P5: token %d was not refused at %s, which a newer token has deleted (error: %v)", older, key, err)
	}
	return errors.Is(err, client.ErrStale)
}

// awaitRefusal repeats refuses until it is answered.
func (l *longRun) awaitRefusal(key string, older uint64) bool {
	return until(l.ctx, func() bool { return l.refuses(key, older) })
}

// hasRecord reports whether the leader has a record of a key. If none leads, it says that it has.
func (l *longRun) hasRecord(key string) bool {
	has := true
	l.w.readLeader(func(s *fsm.State) { _, has = s.Key(key) })
	return has
}

// deleteOverOlderHolder deletes a key with a newer token than that of an expired lease. The key's record refuses
// the older token until both are forgotten. Then a third lease creates the key again.
func (l *longRun) deleteOverOlderHolder() {
	const key = "again/key"
	older := l.grant("again/older", time.Minute)
	l.createAndDelete(key)
	deleted := l.log.clock()
	l.start(func() {
		for l.awaitRefusal(key, older) && l.hasRecord(key) {
			rest(l.ctx, olderWritesEvery)
		}
		kept := l.log.clock() - deleted
		l.awaitRefusal(key, older)
		newer := l.grant("again/newer", retention)
		created := l.insist("create-again", func(ctx context.Context) error {
			_, err := l.c.Put(ctx, key, []byte("second"), client.Write{Token: newer, Open: true}.IfAbsent())
			return err
		})
		l.release("again/newer", newer)
		if created && l.awaitRefusal(key, older) && kept > retention {
			l.w.effects.count(keyCreatedAgain)
		}
	})
}

// A heldLease is held from the beginning of a world until after its end.
type heldLease struct {
	name    string
	token   uint64
	deleted []string // keys, by newer tokens
}

// holdThroughout takes a lease, and renews it. Newer tokens delete a key each minute, and it tries to write them all (P5).
func (l *longRun) holdThroughout() {
	held := &heldLease{name: "held"}
	held.token = l.grant(held.name, outlivesWorld)
	l.held = held
	l.start(func() {
		var since []time.Duration
		for l.log.clock() < longLasts-time.Minute && l.ctx.Err() == nil {
			key := fmt.Sprint("held/", len(held.deleted))
			l.createAndDelete(key)
			held.deleted = append(held.deleted, key)
			since = append(since, l.log.clock())
			for i, key := range held.deleted {
				if l.refuses(key, held.token) && l.log.clock()-since[i] > retention+time.Minute {
					l.w.effects.count(heldKeepsRecords)
				}
			}
			l.insist("renew-held", func(ctx context.Context) error {
				_, err := l.c.Renew(ctx, held.name, held.token, 0)
				return err
			})
			rest(l.ctx, time.Minute)
		}
	})
}
