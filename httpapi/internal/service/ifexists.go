package service

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// This file implements writes with "If-Match: *", which succeed only if the key has a value.
//
// A command can demand a particular version of a key, but not "any version". So the leader reads the key's version,
// and proposes a compare-and-swap on it. That is one round. If the key has another version when the entry is applied,
// the write is refused, and the leader starts another round.
//
// The state machine remembers that refusal, so each round needs its own idempotency key, which is derived from the
// request's. A round starts only after the refusal of the previous round was committed, and each round is decided only
// once. So at most one round writes, however often and at whichever leader the request is retried (P11).
const (
	// MaxRounds is the most rounds that a write gets. After that, it fails with cluster.ErrOverloaded.
	MaxRounds = 16
	// keyLockTimeout is how long a write waits for the in-memory lock of a key (see keyLocks).
	keyLockTimeout = 5 * time.Second
)

// proposeIfExists proposes a write of one key, on the condition that the key has a value.
func (s *Service) proposeIfExists(ctx context.Context, received time.Time, command *fsmpb.Write) (reply cluster.Reply[*fsmpb.Outcome], err error) {
	key := command.Ops[0].Key
	unlock, ok := s.keyLocks.lock(ctx, key)
	if !ok {
		return reply, cluster.ErrOverloaded
	}
	defer unlock()
	for round := 0; round < MaxRounds; round++ {
		var version uint64
		// Only round 0 needs a linearizable read: later rounds follow an entry that this node has just applied.
		stale := round > 0
		_, err = s.node.Read(ctx, stale, func(s *fsm.State) {
			// If the key has no value, demand a version that can't match. The write is still proposed, because the
			// state machine must check its token first.
			version = wire.MaxNumber // no key reaches it
			if k, ok := s.Key(key); ok && k.Present {
				version = k.Version
			}
			// An earlier attempt of this request may have run more rounds. If so, skip to the last round that the state
			// remembers. The state forgets earlier rounds first, and a forgotten round must not run again.
			for later := round + 1; later < MaxRounds; later++ {
				if s.Remembers(command.Principal, requestOfRound(command.Request, later)) {
					round = later
				}
			}
		})
		if err != nil {
			return reply, err
		}
		swap := proto.CloneOf(command)
		swap.Request, swap.Ops[0].IfVersion = requestOfRound(command.Request, round), &version
		reply, err = s.node.Write(ctx, received, swap)
		// Return unless the write was refused for a wrong version. Also return if the key has no value (version 0),
		// because the condition of "If-Match: *" has then really failed.
		if err != nil || reply.Outcome.Code != fsmpb.Code_CODE_VERSION_MISMATCH || reply.Outcome.Version == 0 {
			return reply, err
		}
	}
	return reply, cluster.ErrOverloaded
}

// requestOfRound returns the identity under which a round is remembered. After round 0, the round's number and a space
// precede the idempotency key. No client's idempotency key contains a space, so they can't collide.
func requestOfRound(r *fsmpb.Request, round int) *fsmpb.Request {
	r = proto.CloneOf(r)
	if round > 0 {
		r.Key = strconv.Itoa(round) + " " + r.Key
	}
	return r
}

// keyLocks has an in-memory lock for each stored key. A write with "If-Match: *" holds the lock during all its rounds,
// and other writes of the key wait. Otherwise, on a busy key, they would change the version in every round. Safety does
// not depend on these locks.
type keyLocks struct {
	users atomic.Int64 // the writes that hold or await any lock; while it is 0, ordinary writes skip the locking
	mu    sync.Mutex   // guards keys, and each keyLock's users
	keys  map[string]*keyLock
}

// A keyLock is the lock of one key.
type keyLock struct {
	held  chan struct{} // holds an element while a write holds the lock
	users int           // how many writes hold the lock or wait for it
}

// lock waits for a key's lock, for at most keyLockTimeout. If ok is true, the caller must call unlock.
func (t *keyLocks) lock(ctx context.Context, key string) (unlock func(), ok bool) {
	lock := t.addUsers(key, 1)
	ctx, cancel := context.WithTimeout(ctx, keyLockTimeout)
	defer cancel()
	select {
	case lock.held <- struct{}{}:
		return func() { <-lock.held; t.addUsers(key, -1) }, true
	case <-ctx.Done():
		t.addUsers(key, -1)
		return nil, false
	}
}

// addUsers changes the number of a key's users by delta, and returns the key's lock. It creates the lock if necessary,
// and removes it from the map when no user is left.
func (t *keyLocks) addUsers(key string, delta int) *keyLock {
	t.mu.Lock()
	defer t.mu.Unlock()
	lock := t.keys[key]
	if lock == nil {
		lock = &keyLock{held: make(chan struct{}, 1)}
		t.keys[key] = lock
	}
	t.users.Add(int64(delta))
	lock.users += delta
	if lock.users == 0 {
		delete(t.keys, key)
	}
	return lock
}

// awaitEarlierWrites makes an ordinary write (one without "If-Match: *") wait for the writes that are ahead of it at
// its keys. It takes each key's lock, and releases it immediately. It waits for at most keyLockTimeout in total.
func (t *keyLocks) awaitEarlierWrites(ctx context.Context, ops []*fsmpb.WriteOp) {
	if t.users.Load() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, keyLockTimeout)
	defer cancel()
	for _, op := range ops {
		if unlock, ok := t.lock(ctx, op.Key); ok {
			unlock()
		}
	}
}
