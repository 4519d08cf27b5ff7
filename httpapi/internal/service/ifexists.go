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

// The log has no condition "any version". So a write with If-Match: * is a compare-and-swap on the
// version that the leader has just read, and the entry decides. If the key has another version by
// then, the leader starts another round.
//
// The state machine remembers that refusal, so each round has an Idempotency-Key of its own, derived
// from the request's. A round follows only a committed refusal of the one before, and each is decided
// once. So however often the request is repeated, and at whichever leader, one round at most writes (P11).
const (
	MaxRounds = 16
	// turnTimeout is how long a write waits for the in-memory lock of a key (see keyTurns).
	turnTimeout = 5 * time.Second
)

// proposeIfExists proposes a write of one key, on the condition that the key has a value.
func (s *Service) proposeIfExists(ctx context.Context, received time.Time, command *fsmpb.Write) (reply cluster.Reply[*fsmpb.Outcome], err error) {
	key := command.Ops[0].Key
	unlock, ok := s.turns.take(ctx, key)
	if !ok {
		return reply, cluster.ErrOverloaded
	}
	defer unlock()
	for round := 0; round < MaxRounds; round++ {
		var version uint64
		_, err = s.node.Read(ctx, round > 0, func(s *fsm.State) {
			version = wire.MaxNumber // matches no missing key; the entry still checks the token first
			if k, ok := s.Key(key); ok && k.Present {
				version = k.Version
			}
			for later := round + 1; later < MaxRounds; later++ { // earlier rounds are forgotten sooner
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
		if err != nil || reply.Outcome.Code != fsmpb.Code_CODE_VERSION_MISMATCH || reply.Outcome.Version == 0 {
			return reply, err
		}
	}
	return reply, cluster.ErrOverloaded
}

// requestOfRound derives keys with a space, which no client's key has.
func requestOfRound(r *fsmpb.Request, round int) *fsmpb.Request {
	r = proto.CloneOf(r)
	if round > 0 {
		r.Key = strconv.Itoa(round) + " " + r.Key
	}
	return r
}

// keyTurns makes writes of a key wait while one with If-Match: * is in flight, which would
// otherwise lose every round on a busy key. Safety does not depend on it.
type keyTurns struct {
	users atomic.Int64 // of all keys; while it is 0, other writes need no lock
	mu    sync.Mutex   // guards keys, and the users of each
	keys  map[string]*keyTurn
}

type keyTurn struct {
	taken chan struct{} // holds one during a turn
	users int           // who has the turn or waits for it
}

// take waits for the turn at a key, for at most turnTimeout. If ok is true, the caller must call unlock.
func (t *keyTurns) take(ctx context.Context, key string) (unlock func(), ok bool) {
	turn := t.addUsers(key, 1)
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	select {
	case turn.taken <- struct{}{}:
		return func() { <-turn.taken; t.addUsers(key, -1) }, true
	case <-ctx.Done():
		t.addUsers(key, -1)
		return nil, false
	}
}

// addUsers changes the number of a key's users by delta, and returns the key's lock. It creates the lock if necessary,
// and removes it from the map when no user is left.
func (t *keyTurns) addUsers(key string, delta int) *keyTurn {
	t.mu.Lock()
	defer t.mu.Unlock()
	turn := t.keys[key]
	if turn == nil {
		turn = &keyTurn{taken: make(chan struct{}, 1)}
		t.keys[key] = turn
	}
	t.users.Add(int64(delta))
	if turn.users += delta; turn.users == 0 {
		delete(t.keys, key)
	}
	return turn
}

// yield lets those go first who have or await a turn at the keys of a write, at most for turnBound.
func (t *keyTurns) yield(ctx context.Context, ops []*fsmpb.WriteOp) {
	if t.users.Load() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	for _, op := range ops {
		if unlock, ok := t.take(ctx, op.Key); ok {
			unlock()
		}
	}
}
