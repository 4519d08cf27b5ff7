// Package terraform is the backend "http" of Terraform and OpenTofu, on top of package service.
//
// It locks a state with the lease tf/NAME, and keeps it in keys of that lease. Requests have no fencing
// token, but the ID of the lock, which is in the lease's metadata: so the token is looked up here.
package terraform

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

const (
	// LockTTL is for locks without ?ttl=. Terraform can't renew, but each upload of a state does.
	LockTTL = time.Hour
	// StateRuns is how many states are kept: the last one of each run that changed it.
	StateRuns = 10
	// StateBytes is the size of the largest state, and PartBytes that of its parts. In one entry of
	// the log, it would hold up heartbeats, so that the leader loses its leadership.
	StateBytes = 4 << 20
	PartBytes  = 512 << 10
	// savingBound is how long an upload waits for its turn.
	savingBound = 10 * time.Second

	lockID, lockOperation = "lock", "operation" // in the metadata of the lease
)

// A Backend is safe for concurrent use.
type Backend struct {
	service *service.Service
	limits  *service.Limits
	log     hclog.Logger
	saving  chan struct{} // holds one while a state is saved
}

// New makes a Backend.
func New(s *service.Service, limits *service.Limits, log hclog.Logger) *Backend {
	return &Backend{s, limits, log, make(chan struct{}, 1)}
}

// A Request is about the state of a name, which begins with tf/. Terraform sends no Idempotency-Key.
type Request struct {
	service.Attempt
	Name string
}

// unremembered is the attempt for a call whose repetition is a new try.
func (q Request) unremembered() service.Attempt {
	q.Key = service.Unremembered()
	return q.Attempt
}

// Get returns the parts of the state of so many runs ago.
func (b *Backend) Get(ctx context.Context, c *service.Caller, q Request, back int) (r service.Result[[]*fsm.Key], err error) {
	if err := c.May(access.Read, q.Name); err != nil {
		return r, err
	}
	whole := true
	r.Meta, err = b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) {
		r.Value = nil
		if runs := slices.CompactFunc(firstParts(s, q.Name), sameRun); back < len(runs) {
			r.Value, whole = partsOf(s, q.Name, runs[back])
		}
	})
	switch {
	case err != nil:
	case len(r.Value) == 0:
		err = problem.New(wire.CodeNotFound, "there is no such state")
	case !whole: // and not 404, or Terraform would make everything anew
		err = problem.New(wire.CodeInternal, "somebody has deleted "+partKey(r.Value[0].Key, len(r.Value))+", which is a part of the state")
	}
	return r, err
}

// Put saves a state under the lock with this ID.
func (b *Backend) Put(ctx context.Context, c *service.Caller, q Request, lock string, state []byte) (r service.Result[*wire.Put], err error) {
	if err := cmp.Or(c.May(access.Write, q.Name), q.NeedLeader()); err != nil {
		return r, err
	}
	select {
	case b.saving <- struct{}{}: // or a repetition could mix its parts with those of the first attempt
		defer func() { <-b.saving }()
	case <-time.After(savingBound):
		return r, problem.New(wire.CodeOverloaded, "too many others are saving their states")
	}
	var h *fsm.Holder
	u := upload{service: b.service, caller: c, Request: q}
	if _, err := b.service.Read(ctx, q.Attempt, false, func(s *fsm.State) {
		h = s.LastHolder(q.Name)
		u.key, u.version = placeForState(s, q.Name)
	}); err != nil {
		return r, err
	}
	if err := checkLock(h, lock); err != nil {
		b.log.Warn("a late Terraform state was refused", "name", q.Name, "lock", lock, "principal", c.Principal, "from", c.From)
		return r, err
	}
	u.token = h.Token
	done, err := u.save(ctx, lock, state)
	if r.Index = done.Index; err != nil {
		if p, ok := errors.AsType[*problem.Error](problem.Of(err, true)); ok && p.Code == wire.CodeQuotaReached { // else it may be there
			_, _ = u.write(ctx, q.unremembered(), service.Digest{}, u.deleteParts(1)...)
		}
		return r, err
	}
	// If this fails, the lock ends when it would have ended anyway.
	_, _ = b.service.Renew(ctx, c, service.Renew{Attempt: q.Attempt, Name: q.Name, Renew: document.Renew{RenewRequest: wire.RenewRequest{Token: h.Token}}})
	first := done.Value.Ops[0]
	r.Value = &wire.Put{Key: first.Key, Version: first.Version, Watermark: first.Watermark}
	return r, nil
}

// An upload writes a state whose first part goes to key, which has this version now.
type upload struct {
	Request
	service        *service.Service
	caller         *service.Caller
	key            string
	token, version uint64
}

// save writes the parts, the first one last. If anybody else has changed that one meanwhile, it fails.
func (u *upload) save(ctx context.Context, lock string, state []byte) (service.Result[*fsmpb.Outcome], error) {
	last := len(state) / PartBytes
	for i := last; i > 0; i-- {
		first := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: u.key, IfVersion: new(u.version)}
		part := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: partKey(u.key, i), Value: state[i*PartBytes : min((i+1)*PartBytes, len(state))]}
		if r, err := u.write(ctx, u.unremembered(), service.Digest{}, first, part); err != nil {
			return r, err
		}
		u.version = 0
	}
	// Terraform's states have serial numbers, so the same one under the same lock is a repetition.
	a, d := u.Attempt, service.NewDigest("POST "+u.Name).Text(lock).Body(state)
	a.Key, _ = service.ParseKey(hex.EncodeToString(d.Request(service.Key{}).Digest)) // any digest is a valid key
	first := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: u.key, IfVersion: new(u.version), Value: state[:min(PartBytes, len(state))], ContentType: "application/json"}
	return u.write(ctx, a, d, append([]*fsmpb.WriteOp{first}, u.deleteParts(last+1)...)...) // of a longer state that was here
}

func (u *upload) deleteParts(from int) (ops []*fsmpb.WriteOp) {
	for i := from; i <= StateBytes/PartBytes; i++ {
		ops = append(ops, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: partKey(u.key, i)})
	}
	return ops
}

func (u *upload) write(ctx context.Context, a service.Attempt, d service.Digest, ops ...*fsmpb.WriteOp) (service.Result[*fsmpb.Outcome], error) {
	command := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: u.token, Lease: u.Name}}, Ops: ops}
	return u.service.Write(ctx, u.caller, service.Write{Attempt: a, Name: u.Name, Command: command, Digest: d})
}
