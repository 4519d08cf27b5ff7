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

const (
	// tries is how often a request starts again when another has changed what it has read.
	tries = 3
	// savingBound is how long an upload waits for another one of the same name.
	savingBound = 30 * time.Second
	// forwardedBound is the time that a leader gets to find room for a forwarded state, receive it and save it.
	forwardedBound = 5 * time.Minute
	// forgottenToken stands for the token of a lock that is no longer on record. The first entry of a log grants nothing.
	forgottenToken = 1
)

// Put saves a state under the lock with this ID. Terraform's states have serial numbers, so the same
// one under the same lock is a repetition, which succeeds without effect, even after the lock has ended.
func (b *Backend) Put(ctx context.Context, c *service.Caller, q Request, lock string, state []byte) (r service.Result[*wire.Put], err error) {
	if err := c.May(access.Write, q.Name); err != nil {
		return r, err
	}
	if !q.AtLeader {
		return r, &service.NotLeaderError{Patience: forwardedBound}
	}
	unlock, err := b.names.lock(ctx, q.Name)
	if err != nil {
		return r, err
	}
	defer unlock()
	s := saving{writer: writer{backend: b, caller: c, Request: q}, lock: lock, state: state}
	s.digest = service.NewDigest("POST " + q.Name).Text(lock).Body(state)
	s.id = s.digest.Request(service.Key{})
	s.id.Key = hex.EncodeToString(s.id.Digest)
	s.plainID = &fsmpb.Request{Key: s.id.Key + "-plain", Path: s.id.Path, Digest: s.id.Digest}
	for range tries {
		r, err = s.try(ctx)
		if code := codeOf(err); code != wire.CodeVersionMismatch && code != wire.CodeStaleToken {
			break
		}
		s.counted = s.counted || codeOf(err) == wire.CodeStaleToken
	}
	if err == nil && s.live { // if this fails, the lock ends when it would have ended anyway
		_, _ = b.service.Renew(ctx, c, service.Renew{Attempt: q.Attempt, Name: q.Name, Renew: document.Renew{RenewRequest: wire.RenewRequest{Token: s.token}}})
	}
	return r, retryable(err)
}

// saving is one request to save a state.
type saving struct {
	writer
	lock    string
	state   []byte
	digest  service.Digest
	live    bool // the lock can still save. If not, token is that of the last one with its ID, or 0
	counted bool // the log has refused it for its token
	// id is that of the write that puts the head. An older leader uses it too, and fails on an outcome
	// with other operations than its own. So while there is one, this leader uses plainID.
	id, plainID *fsmpb.Request
}

func (s *saving) try(ctx context.Context) (r service.Result[*wire.Put], err error) {
	var (
		holder                *fsm.Holder
		have                  *inventory
		decided, plainDecided *fsmpb.Outcome
	)
	if r.Meta, err = s.backend.service.Read(ctx, s.Attempt, false, func(state *fsm.State) {
		holder, have, decided = state.LastHolder(s.Name), takeInventory(state, s.Name), state.Decided(s.caller.Principal, s.id)
		s.token, plainDecided = newestToken(state, s.caller, s.Name, s.lock), state.Decided(s.caller.Principal, s.plainID)
	}); err != nil {
		return r, err
	}
	ended := checkLock(holder, s.lock)
	if s.live = ended == nil; s.live {
		s.token = holder.Token
	}
	if r.Value = s.savedBefore(have, decided, plainDecided); r.Value != nil {
		return r, nil
	}
	if ended != nil {
		if p, ok := errors.AsType[*problem.Error](ended); ok && s.token == 0 {
			p.Detail += ". If it was a lock of another state, make lock_address the same as address, without a suffix such as /lock"
		}
		s.reportLate(ctx, have, ended)
		return r, ended
	}
	u, err := newUpload(s.writer, have, len(s.state))
	if err != nil {
		return r, err
	}
	last := s.unremembered() // if the key has an outcome that does not count
	switch {
	case u.compress && decided == nil:
		last.Key, _ = service.ParseKey(s.id.Key) // any digest is a valid key
	case !u.compress && plainDecided == nil:
		last.Key, _ = service.ParseKey(s.plainID.Key)
	}
	done, err := u.save(ctx, s.state, s.id.Key, last, s.digest)
	r.Index = done.Index
	if err != nil {
		if code := codeOf(err); u.began && code != wire.CodeVersionMismatch && code != wire.CodeStaleToken {
			_ = s.dropUnfinished(context.WithoutCancel(ctx)) // or the next upload does, or the sweeper
		}
		return r, err
	}
	head := done.Value.Ops[0]
	r.Value = &wire.Put{Key: head.Key, Version: head.Version, Watermark: head.Watermark}
	return r, nil
}

// savedBefore is the answer to an earlier attempt that succeeded; nil if there is none. It does not
// count if a newer lock has the same ID, or if the state was deleted or restored since.
func (s *saving) savedBefore(have *inventory, decided ...*fsmpb.Outcome) *wire.Put {
	for _, t := range have.runs {
		if h, ok := headerOf(t.head); ok && h.upload == s.id.Key && t.head.Token >= s.token {
			return &wire.Put{Key: t.key, Version: t.head.Version, Watermark: t.head.Watermark}
		}
	}
	// A plain state has no header, and a later state of the same run may have replaced this one.
	// It counts under a newer lock, too, once that has saved: a late copy would replace that state for good.
	for _, o := range decided {
		if ops := o.GetOps(); len(ops) > 0 && len(have.runs) > 0 && have.runs[0].head.Version >= ops[0].Version &&
			(ops[0].Watermark >= s.token || s.live && have.runs[0].head.Token == s.token) {
			return &wire.Put{Key: ops[0].Key, Version: ops[0].Version, Watermark: ops[0].Watermark}
		}
	}
	return nil
}

// reportLate has the log refuse a write with the token of the ended lock. So a late state is in the
// metrics and events of all nodes, like any other late write.
func (s *saving) reportLate(ctx context.Context, have *inventory, why error) {
	s.backend.log.Warn("a late Terraform state was refused", "name", s.Name, "lock", s.lock, "principal", s.caller.Principal, "from", s.caller.From, "error", why)
	if s.counted {
		return
	}
	late, key := s.writer, headKey(s.Name, 0)
	late.token = cmp.Or(s.token, forgottenToken)
	if len(have.runs) > 0 {
		key = have.runs[0].key
	}
	_, _ = late.write(ctx, expect(key, new(uint64(fsm.MaxToken)))) // no key has that version
}

// A writer changes the keys of a name under its lock.
type writer struct {
	Request
	backend *Backend
	caller  *service.Caller
	token   uint64
}

func (w writer) write(ctx context.Context, ops ...*fsmpb.WriteOp) (service.Result[*fsmpb.Outcome], error) {
	return w.writeOnce(ctx, w.unremembered(), service.Digest{}, ops)
}

// writeOnce is write under an Idempotency-Key.
func (w writer) writeOnce(ctx context.Context, a service.Attempt, d service.Digest, ops []*fsmpb.WriteOp) (r service.Result[*fsmpb.Outcome], err error) {
	select {
	case w.backend.writing <- struct{}{}:
		defer func() { <-w.backend.writing }()
	case <-ctx.Done():
		return r, problem.New(wire.CodeOverloaded, "too many others are saving their states")
	}
	command := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: w.token, Lease: w.Name}}, Ops: ops}
	return w.backend.service.Write(ctx, w.caller, service.Write{Attempt: a, Name: w.Name, Command: command, Digest: d})
}

// codeOf is the code of a refusal; "" for other errors.
func codeOf(err error) wire.Code {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p.Code
	}
	return ""
}

// retryable turns a conflict between two requests into an error after which Terraform retries.
func retryable(err error) error {
	if codeOf(err) == wire.CodeVersionMismatch {
		return problem.New(wire.CodeOverloaded, "other requests are changing this state: try again")
	}
	return err
}

// nameLocks lets one request at a time change a state, or two uploads would keep overtaking each other.
// Safety does not depend on it. The zero value is ready.
type nameLocks struct {
	mu   sync.Mutex               // guards busy
	busy map[string]chan struct{} // closed when the name is free
}

func (l *nameLocks) lock(ctx context.Context, name string) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, savingBound)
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
