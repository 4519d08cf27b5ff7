package terraform

import (
	"crypto/sha256"
	"encoding/json/v2"
	"fmt"
	"strings"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
)

// This file derives the idempotency keys of locks, and uses the cluster's remembered requests to find out what has
// become of a lock.
//
// A lock is acquired under an idempotency key that is derived from its ID and from the body of its LOCK. So the state
// machine grants it only once, and remembers its token until ten minutes after it has ended. A script may use an ID
// again: with another body, such as one with a new time in the field Created, that is another lock.
//
// The state machine remembers refusals too, and Terraform repeats a refused LOCK with the same body. So each lock has
// several numbered idempotency keys. Each acquire uses up one, so a LOCK proposes one only if the lease appears free.
//
// A body without a Created time does not identify a lock, because a script may send the same body in every run.
// Such a lock gets a new idempotency key each time.
const (
	// lockKeys is how many numbered idempotency keys a lock has.
	lockKeys = 8
	// locksSearched is the most remembered requests that newestToken examines.
	locksSearched = 256
)

// idPrefix returns the prefix that the idempotency keys of all locks with this ID share.
func idPrefix(name, id string) string {
	sum := sha256.Sum256([]byte(name + "\x00" + id))
	return fmt.Sprintf("terraform-%x-", sum[:16])
}

// lockPrefix returns the prefix that the idempotency keys of one lock share. body is the body of its LOCK.
func lockPrefix(name, id string, body []byte) string {
	sum := sha256.Sum256(body)
	return fmt.Sprintf("%s%x-", idPrefix(name, id), sum[:16])
}

// keyOf joins a prefix and a suffix to an idempotency key.
// The suffix may be "".
func keyOf(prefix string, suffix any) service.IdempotencyKey {
	key, _ := service.ParseIdempotencyKey(fmt.Sprint(prefix, suffix)) // the keys built here are valid
	return key
}

// unlockKey returns the idempotency key for the release of the lock with this token.
func unlockKey(token uint64) service.IdempotencyKey { return keyOf("terraform-", token) }

// A lockRecord is what the cluster remembers of a lock.
type lockRecord struct {
	token     uint64                 // the token of the lock's newest grant; 0 if none is remembered
	unusedKey service.IdempotencyKey // for the next acquire; if all are used up, that acquire has none (Unremembered)

	reusable bool // the body has no time, so it may be used for many locks, and its grants are not looked up

	// A lock that has used up its idempotency keys is granted without one, so that grant can't be looked up. But
	// Terraform's UNLOCK has the same body as its LOCK. So such a lock is released under the idempotency key
	// firstUnlock, and that remembered release shows that the lock has ended.
	firstUnlock service.IdempotencyKey
	unlocked    bool // whether a release is remembered under firstUnlock
}

// findLock returns what the cluster remembers of the caller's lock with this ID and body.
func findLock(s *fsm.State, c *service.Caller, name, id string, body []byte) lockRecord {
	prefix := lockPrefix(name, id, body)
	r := lockRecord{unusedKey: service.Unremembered(), firstUnlock: keyOf(prefix, "unlock")}
	// ReleasedUnder and AcquiredUnder look up the caller's remembered release or acquire with an idempotency key.
	r.unlocked = service.ReleasedUnder(s, c, name, r.firstUnlock)
	if !hasTime(body) {
		r.reusable = true
		r.unusedKey = keyOf(prefix+"at-", s.Index()) // new each time, because every acquire raises the index
		return r
	}
	// Count down, so that unusedKey ends up as the unused idempotency key with the lowest number.
	for i := lockKeys - 1; i >= 0; i-- {
		switch o := service.AcquiredUnder(s, c, name, keyOf(prefix, i)); {
		case o == nil:
			r.unusedKey = keyOf(prefix, i)
		case o.Code == fsmpb.Code_CODE_OK:
			r.token = max(r.token, o.Token)
		}
	}
	return r
}

// hasTime reports whether the body of a LOCK or UNLOCK has a time in its field Created, other than a zero value.
func hasTime(body []byte) bool {
	var lock struct {
		Created time.Time `json:"Created"`
	}
	return json.Unmarshal(body, &lock) == nil && lock.Created.Unix() > 0
}

// ended reports whether the lock was granted, but can no longer save a state. last is the lease's last holder, or nil.
func (r lockRecord) ended(last *fsm.Holder) bool {
	if r.reusable {
		return false
	}
	// The lock has ended if its release is remembered, or if it was granted and its token is not the last holder's.
	return r.unlocked || r.token != 0 && (last == nil || last.Token != r.token)
}

// grantKey returns the idempotency key under which holder h acquired its lease. It also reports whether that
// idempotency key was derived from this lock ID.
func grantKey(h *fsm.Holder, id string) (service.IdempotencyKey, bool) {
	return keyOf(h.AcquireKey(), ""), strings.HasPrefix(h.AcquireKey(), idPrefix(h.Lease, id))
}

// newestToken returns the token of the caller's latest lock with this ID, or 0 if none is remembered. If the ID has
// more than locksSearched remembered requests, it may return the token of an earlier lock.
func newestToken(s *fsm.State, c *service.Caller, name, id string) (token uint64) {
	for _, o := range service.AcquiredByPrefix(s, c, name, keyOf(idPrefix(name, id), ""), locksSearched) {
		if o.Code == fsmpb.Code_CODE_OK {
			token = max(token, o.Token)
		}
	}
	return token
}
