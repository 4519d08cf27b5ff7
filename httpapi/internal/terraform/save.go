package terraform

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"sync"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file serves Terraform's requests to save a state: it finds the lock's token, recognizes retries, and refuses
// states whose lock has ended. upload.go then writes the keys.
//
// An inventory (inv) lists the name's keys at one moment, and inv.runs has the slots of the kept states, newest first.
// The request digest is a hash of the name, the lock ID and the state. A write is unremembered if it has no idempotency
// key, so that the cluster does not keep its outcome.

const (
	// maxTries is how often a request is tried, if other requests keep changing what it has read.
	maxTries = 3
	// nameLockTimeout is how long a request waits for another one that is changing the same name.
	nameLockTimeout = 30 * time.Second
	// forwardedTimeout is the time that the leader gets to admit, receive and save a forwarded state.
	forwardedTimeout = 5 * time.Minute
	// forgottenToken is used in place of a lock's token that the cluster no longer remembers. It is never a valid
	// token, because the first entry of a log grants no lease.
	forgottenToken = 1
)

// Put saves a state under the lock whose ID is lock, and renews that lock.
//
// Terraform's states contain serial numbers, so the same state under the same lock must be a retry. A retry of a
// successful Put succeeds without any effect, even after the lock has ended.
func (b *Backend) Put(ctx context.Context, c *service.Caller, req Request, lock string, state []byte) (r service.Result[*wire.Put], err error) {
	if err := c.May(access.Write, req.Name); err != nil {
		return r, err
	}
	if !req.AtLeader {
		return r, &service.NotLeaderError{MaxWait: forwardedTimeout} // makes package httpapi forward the request
	}
	unlock, err := b.nameLocks.lock(ctx, req.Name)
	if err != nil {
		return r, err
	}
	defer unlock()
	s := saving{writer: writer{backend: b, caller: c, Request: req}, lock: lock, state: state}
	s.digest = service.NewDigest("POST " + req.Name).Text(lock).Body(state)
	// Terraform sends no idempotency key, so the request digest, in hex, serves as one.
	// Compute the digest with an empty idempotency key, and fill that in afterwards.
	s.id = s.digest.Request(service.IdempotencyKey{})
	s.id.Key = hex.EncodeToString(s.id.Digest)
	for range maxTries {
		r, err = s.try(ctx)
		// Try again only if another request has changed the keys or the lock since try read them.
		if code := codeOf(err); code != wire.CodeVersionMismatch && code != wire.CodeStaleToken {
			break
		}
		s.refusalCounted = s.refusalCounted || codeOf(err) == wire.CodeStaleToken
	}
	// Renew the lock. If that fails, the lock just keeps its earlier deadline.
	if err == nil && s.lockValid {
		_, _ = b.service.Renew(ctx, c, service.Renew{Attempt: req.Attempt, Name: req.Name, Renew: document.Renew{RenewRequest: wire.RenewRequest{Token: s.token}}})
	}
	return r, retryable(err)
}

// saving holds the progress of one request to save a state.
type saving struct {
	writer
	lock   string // the lock's ID
	state  []byte
	digest service.Digest
	// lockValid is true if the lock's token can still write. If not, writer.token is the token of the latest lock with
	// this ID, or 0 if none is remembered.
	lockValid bool
	// refusalCounted is true once the state machine has refused a write of this request as stale. That refusal is then
	// in the metrics, so reportLate need not cause another.
	refusalCounted bool
	// id identifies the write of the head among the remembered requests.
	id *fsmpb.Request
}

// try reads the lock and the name's keys, and saves the state, unless an earlier attempt has saved it or the lock has
// ended. If another request interferes, it fails with version_mismatch or stale_token, and Put calls it again.
func (s *saving) try(ctx context.Context) (r service.Result[*wire.Put], err error) {
	var (
		holder  *fsm.Holder
		inv     *inventory
		decided *fsmpb.Outcome // the remembered outcome of id, or nil
		newest  *State         // nil if there is no state, or it has lost a part
	)
	// newestToken returns the token of the caller's latest remembered lock with this ID, or 0.
	if r.Meta, err = s.backend.service.Read(ctx, s.Attempt, service.LinearizableRead, func(state *fsm.State) {
		holder, inv, decided = state.LastHolder(s.Name), takeInventory(state, s.Name), state.Decided(s.caller.Principal, s.id)
		s.token = newestToken(state, s.caller, s.Name, s.lock)
		newest, _ = findState(state, s.Name, 0)
	}); err != nil {
		return r, err
	}
	lockErr := checkLock(holder, s.lock)
	s.lockValid = lockErr == nil
	if s.lockValid {
		s.token = holder.Token
	}
	if newest != nil { // otherwise, what an earlier attempt has saved can't be read any more
		r.Value = s.savedBefore(inv, decided)
	}
	if r.Value != nil {
		return r, nil
	}
	if lockErr != nil {
		// No lock with this ID is remembered, so Terraform may be configured to lock another name than it saves.
		if p, ok := errors.AsType[*problem.Error](lockErr); ok && s.token == 0 {
			p.Detail += ". If it was a lock of another state, make lock_address the same as address, without a suffix such as /lock"
		}
		s.reportLate(ctx, inv, lockErr)
		return r, lockErr
	}
	u, err := newUpload(s.writer, inv)
	if err != nil {
		return r, err
	}
	// Give the write of the head its idempotency key, so that the cluster remembers it. The exception is an idempotency
	// key that already has an outcome, one that savedBefore did not accept. The write would only get that outcome
	// again, so it stays unremembered.
	headAttempt := s.unremembered()
	if decided == nil {
		headAttempt.Key, _ = service.ParseIdempotencyKey(s.id.Key) // a digest in hex is always valid
	}
	written, err := u.save(ctx, s.state, s.id.Key, headAttempt, s.digest)
	r.Index = written.Index
	if err != nil {
		// If the upload has begun to write parts, delete them. Leave them after the two errors for which Put tries
		// again.
		if code := codeOf(err); u.began && code != wire.CodeVersionMismatch && code != wire.CodeStaleToken {
			_ = s.dropUnfinished(context.WithoutCancel(ctx)) // if this fails, the next upload or the periodic cleanup does it
		}
		return r, err
	}
	head := written.Value.Ops[0]
	r.Value = &wire.Put{Key: head.Key, Version: head.Version, Watermark: head.Watermark}
	return r, nil
}

// savedBefore returns the answer of an earlier attempt that saved this state, or nil if there was none. An earlier
// attempt does not count if a newer lock has the same ID, or if the state was deleted or restored since. decided is
// the remembered outcome of an earlier attempt, or nil.
func (s *saving) savedBefore(inv *inventory, decided *fsmpb.Outcome) *wire.Put {
	// The header of a compressed state names the request that saved it. A head with a token below s.token was saved
	// under an earlier lock with the same ID.
	for _, sl := range inv.runs {
		if h, ok := headerOf(sl.head); ok && h.upload == s.id.Key && sl.head.Token >= s.token {
			return &wire.Put{Key: sl.key, Version: sl.head.Version, Watermark: sl.head.Watermark}
		}
	}
	// A later state of the same run may have replaced this one. So check the remembered outcome too. In it, ops[0] is
	// the put of the head, and its watermark is the writer's token. A put under an earlier lock with the same ID counts
	// only if the current lock has saved the newest state: saving this late duplicate would then replace that state for
	// good.
	ops := decided.GetOps()
	if len(ops) == 0 || len(inv.runs) == 0 {
		return nil
	}
	put, newest := ops[0], inv.runs[0].head
	putUnderCurrentLock := put.Watermark >= s.token
	currentLockSavedNewest := s.lockValid && newest.Token == s.token
	if newest.Version >= put.Version && (putUnderCurrentLock || currentLockSavedNewest) {
		return &wire.Put{Key: put.Key, Version: put.Version, Watermark: put.Watermark}
	}
	return nil
}

// reportLate logs that a state came after its lock had ended. It also proposes a write with that lock's token, which
// the state machine refuses. So the late state appears in the metrics and events of all nodes, like any other stale
// write.
func (s *saving) reportLate(ctx context.Context, inv *inventory, why error) {
	s.backend.log.Warn("a late Terraform state was refused", "name", s.Name, "lock", shownID(s.lock), "principal", s.caller.Principal, "from", s.caller.From, "error", why)
	if s.refusalCounted {
		return
	}
	// Aim the write at the head of the newest state or, if there is none, at the head of slot 0.
	late, key := s.writer, headKey(s.Name, 0)
	late.token = cmp.Or(s.token, forgottenToken)
	if len(inv.runs) > 0 {
		key = inv.runs[0].key
	}
	// The write only demands a version that no key has, so it changes nothing even if its token is accepted.
	_, _ = late.write(ctx, expectOp(key, new(uint64(fsm.MaxToken))))
}

// A writer changes the keys of a name, with the fencing token of its lock.
type writer struct {
	Request
	backend *Backend
	caller  *service.Caller
	token   uint64
}

// write proposes the operations as one guarded write, which the cluster does not remember.
func (w writer) write(ctx context.Context, ops ...*fsmpb.WriteOp) (service.Result[*fsmpb.Outcome], error) {
	return w.writeOnce(ctx, w.unremembered(), service.Digest{}, ops)
}

// writeOnce is like write, but uses the idempotency key in a and the request digest d, so that a retry is applied only
// once. It first waits until fewer than partsInFlight writes are in flight.
func (w writer) writeOnce(ctx context.Context, a service.Attempt, d service.Digest, ops []*fsmpb.WriteOp) (r service.Result[*fsmpb.Outcome], err error) {
	select {
	case w.backend.writing <- struct{}{}: // a semaphore that all uploads share
		defer func() { <-w.backend.writing }()
	case <-ctx.Done():
		return r, problem.New(wire.CodeOverloaded, "too many others are saving their states")
	}
	command := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: w.token, Lease: w.Name}}, Ops: ops}
	return w.backend.service.Write(ctx, w.caller, service.Write{Attempt: a, Name: w.Name, Command: command, Digest: d})
}

// codeOf returns the code of a refusal, or "" for any other error.
func codeOf(err error) wire.Code {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p.Code
	}
	return ""
}

// retryable turns a conflict between two requests into an error after which Terraform retries. It returns other errors
// unchanged.
func retryable(err error) error {
	if codeOf(err) == wire.CodeVersionMismatch {
		return problem.New(wire.CodeOverloaded, "other requests are changing this state: try again")
	}
	return err
}

// nameLocks is a mutex for each name, in this node's memory; it is unrelated to Terraform's locks. It lets one request
// at a time change a name's states, because two uploads would keep making each other fail. Safety does not depend on
// it. The zero value is ready to use.
type nameLocks struct {
	mu   sync.Mutex               // guards busy
	busy map[string]chan struct{} // for each locked name, a channel that is closed when it is unlocked
}

// lock locks the name's mutex. It waits for at most nameLockTimeout.
func (l *nameLocks) lock(ctx context.Context, name string) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, nameLockTimeout)
	defer cancel()
	for {
		freed, taken := l.take(name)
		if taken {
			return func() {
				l.mu.Lock()
				defer l.mu.Unlock()
				delete(l.busy, name)
				close(freed)
			}, nil
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return nil, problem.New(wire.CodeOverloaded, "another request is still changing this state")
		}
	}
}

// take locks the name's mutex if that is unlocked, and reports whether it did. In either case, freed is closed when
// the mutex is next unlocked.
func (l *nameLocks) take(name string) (freed chan struct{}, taken bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if freed, busy := l.busy[name]; busy {
		return freed, false
	}
	if l.busy == nil {
		l.busy = map[string]chan struct{}{}
	}
	l.busy[name] = make(chan struct{})
	return l.busy[name], true
}
