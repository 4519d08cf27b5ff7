package terraform

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
)

// A lock is acquired under an Idempotency-Key made from its ID and the body of its LOCK. So the state
// machine grants it once, and knows its token until ten minutes after its end. A script may use an ID
// again: with another body, such as a new time in Created, that is another lock.
//
// But a refusal is remembered too, and Terraform tries again with the same body. That is why a lock
// has several keys, and only uses one if the lease is free.
//
// A body without a time does not identify a lock, because a script may send it in every run. Such a
// lock gets a new key each time.
const (
	// lockKeys is how many Idempotency-Keys a lock has.
	lockKeys = 8
	// locksSearched bounds the search for the locks of an ID.
	locksSearched = 256
)

// idPrefix begins the keys of all locks with an ID.
func idPrefix(name, id string) string {
	sum := sha256.Sum256([]byte(name + "\x00" + id))
	return fmt.Sprintf("terraform-%x-", sum[:16])
}

// lockPrefix begins the keys of one lock.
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
	token     uint64                 // of its newest grant; 0: none is on record
	unusedKey service.IdempotencyKey // for the next acquire; if all are used up, that acquire has none (Unremembered)

	reusable bool // its body has no time, so its grants are not looked up

	// A leader of an older version grants locks without these idempotency keys, so such a grant can't be looked up.
	// But Terraform's UNLOCK has the same body as its LOCK. So such a lock is released under the idempotency key
	// firstUnlock, and that remembered release shows that the lock has ended.
	firstUnlock service.IdempotencyKey
	unlocked    bool // firstUnlock has been used
}

func findLock(s *fsm.State, c *service.Caller, name, id string, body []byte) lockRecord {
	prefix := lockPrefix(name, id, body)
	r := lockRecord{unusedKey: service.Unremembered(), firstUnlock: keyOf(prefix, "unlock")}
	r.unlocked = service.ReleasedUnder(s, c, name, r.firstUnlock)
	if !hasTime(body) {
		r.reusable = true
		r.unusedKey = keyOf(prefix+"at-", s.Index()) // new each time, because every acquire raises the index
		return r
	}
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

// hasTime says whether the body of a LOCK or UNLOCK has a time in Created, other than a zero value.
func hasTime(body []byte) bool {
	var lock struct {
		Created time.Time `json:"Created"`
	}
	return json.Unmarshal(body, &lock) == nil && lock.Created.Unix() > 0
}

// ended says that the lock was granted, and can no longer save a state. last may be nil.
func (r lockRecord) ended(last *fsm.Holder) bool {
	if r.reusable {
		return false
	}
	return r.unlocked || r.token != 0 && (last == nil || last.Token != r.token)
}

// grantKey returns the idempotency key under which holder h acquired its lease. It also reports whether that
// idempotency key was derived from this lock ID, which is false if a leader of an older version granted the lock.
func grantKey(h *fsm.Holder, id string) (service.IdempotencyKey, bool) {
	return keyOf(h.AcquireKey(), ""), strings.HasPrefix(h.AcquireKey(), idPrefix(h.Lease, id))
}

// newestToken is that of the last lock with this ID; 0: none is on record. Beyond locksSearched, it may
// be that of an earlier one.
func newestToken(s *fsm.State, c *service.Caller, name, id string) (token uint64) {
	for _, o := range service.AcquiredByPrefix(s, c, name, keyOf(idPrefix(name, id), ""), locksSearched) {
		if o.Code == fsmpb.Code_CODE_OK {
			token = max(token, o.Token)
		}
	}
	return token
}
