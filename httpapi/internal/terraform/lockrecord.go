package terraform

import (
	"context"
	"crypto/sha256"
	"fmt"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
)

// lockKeys is how many Idempotency-Keys a lock has.
const lockKeys = 8

// A lockRecord is what the cluster remembers of a lock's ID.
//
// A lock is acquired under an Idempotency-Key made from its ID. So the state machine grants it once,
// and knows its token until ten minutes after its end. But a refusal is remembered too, and Terraform
// tries again with the same ID. That is why a lock has several keys, and only uses one if the lease is free.
type lockRecord struct {
	token   uint64      // of its newest grant; 0: none is on record
	granted service.Key // the key of that grant
	unused  service.Key
}

func findLock(s *fsm.State, c *service.Caller, name, id string) lockRecord {
	r, sum := lockRecord{unused: service.Unremembered()}, sha256.Sum256([]byte(id))
	for i := lockKeys - 1; i >= 0; i-- {
		key, _ := service.ParseKey(fmt.Sprintf("terraform-%x-%d", sum[:16], i)) // which is valid
		switch o := service.AcquiredUnder(s, c, name, key); {
		case o == nil:
			r.unused = key
		case o.Code == fsmpb.Code_CODE_OK && o.Token > r.token:
			r.token, r.granted = o.Token, key
		}
	}
	return r
}

// unlockKey is the Idempotency-Key of an UNLOCK.
func unlockKey(token uint64) service.Key {
	key, _ := service.ParseKey(fmt.Sprint("terraform-", token)) // which is valid
	return key
}

// wasUnlocked says that the caller has ended this lock by an UNLOCK. It follows a linearizable read.
func (b *Backend) wasUnlocked(ctx context.Context, c *service.Caller, name, id string) (unlocked bool) {
	_, _ = b.node.Read(ctx, true, func(s *fsm.State) { // if it fails, the UNLOCK is refused
		unlocked = service.ReleasedUnder(s, c, name, unlockKey(findLock(s, c, name, id).token))
	})
	return unlocked
}
