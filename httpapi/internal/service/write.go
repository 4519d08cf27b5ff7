package service

import (
	"context"
	"errors"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file serves guarded writes. Each request embeds an Attempt: its arrival time, its idempotency key, and whether
// it arrived at the leader. A Result is an operation's value together with its Meta, which has the log index and the
// idempotency key of the answer.

// A KeyWrite is a request for a guarded write of one key: a put, a delete or a fence.
type KeyWrite struct {
	Attempt
	Name  string // the key
	Fence Fence  // the fencing token and the other conditions of the write
	// Value and ContentType are set only for a put.
	Value       []byte
	ContentType string
}

// CheckContentType validates the Content-Type headers of a put. There may be at most one, and it must be storable: at
// most MaxContentType bytes of printable ASCII.
func CheckContentType(given ...string) error {
	if len(given) == 1 && len(given[0]) > MaxContentType {
		return problem.TooLong("Content-Type", len(given[0]), MaxContentType)
	}
	if len(given) > 1 || len(given) == 1 && !storable(given[0]) {
		return problem.Invalid("Content-Type", "must be given once, and "+notStorable)
	}
	return nil
}

// Put writes a value.
func (s *Service) Put(ctx context.Context, c *Caller, req KeyWrite) (Result[*wire.Put], error) {
	if len(req.Value) > s.limits.ValueBytes {
		return Result[*wire.Put]{}, problem.TooLarge("body", int64(len(req.Value)), int64(s.limits.ValueBytes))
	}
	if err := CheckContentType(req.ContentType); err != nil {
		return Result[*wire.Put]{}, err
	}
	// 'curl -d' sends this type with every body. The user did not choose it, so don't store it.
	if req.ContentType == "application/x-www-form-urlencoded" {
		req.ContentType = ""
	}
	// If Open is true, a key that this put creates has no owner.
	op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Value: req.Value, ContentType: req.ContentType, Open: req.Fence.open}
	r, opOutcome, err := s.writeOne(ctx, c, &req, op, "PUT /v1/kv/"+req.Name)
	return Result[*wire.Put]{r.Meta, &wire.Put{Key: req.Name, Version: r.Value.GetVersion(), Watermark: opOutcome.GetWatermark()}}, err
}

// Delete deletes a key's value. The key's watermark stays.
func (s *Service) Delete(ctx context.Context, c *Caller, req KeyWrite) (Result[*wire.Deleted], error) {
	r, opOutcome, err := s.writeOne(ctx, c, &req, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE}, "DELETE /v1/kv/"+req.Name)
	return Result[*wire.Deleted]{r.Meta, &wire.Deleted{Key: req.Name, Deleted: opOutcome.GetDeleted(), Watermark: opOutcome.GetWatermark()}}, err
}

// Fence raises a key's watermark, without changing its value.
func (s *Service) Fence(ctx context.Context, c *Caller, req KeyWrite) (Result[*wire.Fenced], error) {
	r, opOutcome, err := s.writeOne(ctx, c, &req, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_FENCE}, "POST /v1/kv/"+req.Name+"/fence")
	return Result[*wire.Fenced]{r.Meta, &wire.Fenced{Key: req.Name, Watermark: opOutcome.GetWatermark()}}, err
}

// writeOne completes op with the request's key and conditions, and proposes it as a write of its own. scope is the
// request's method and path, for the request digest. It returns the outcomes of the whole write and of op.
func (s *Service) writeOne(ctx context.Context, c *Caller, req *KeyWrite, op *fsmpb.WriteOp, scope string) (r Result[*fsmpb.Outcome], opOutcome *fsmpb.OpOutcome, err error) {
	if err := s.limits.CheckName("key", req.Name); err != nil {
		return r, nil, err
	}
	f := &req.Fence
	op.Key, op.IfVersion = req.Name, f.ifVersion
	// The request digest covers the scope, the headers with the conditions and, for a put, the Content-Type and the
	// value.
	digest := f.headers.addTo(NewDigest(scope))
	if op.Kind == fsmpb.WriteOp_KIND_PUT {
		digest = digest.Text(op.ContentType)
	}
	command := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: f.token, Lease: f.lease}}, Guard: f.guard, Ops: []*fsmpb.WriteOp{op}}
	if r, err = s.Write(ctx, c, Write{Attempt: req.Attempt, Name: req.Name, Command: command, Digest: digest.Body(op.Value), ifExists: f.ifExists}); err != nil {
		return r, nil, err
	}
	return r, r.Value.Ops[0], nil
}

// A Write is a request for any guarded write, of one key or several, that has been converted to a command.
type Write struct {
	Attempt
	Name    string       // the name that the request is about; "" for a transaction
	Command *fsmpb.Write // without Principal and Request, which Service.Write fills in
	Digest  Digest       // the parts of the request that a retry must repeat exactly

	ifExists bool // If-Match: *, which means that the key must have a value (see ifexists.go)
}

// Write checks the permissions for a write, and proposes it. On success, the outcome has a result for each operation.
func (s *Service) Write(ctx context.Context, c *Caller, req Write) (r Result[*fsmpb.Outcome], err error) {
	command, opCount := req.Command, len(req.Command.Ops)
	if err := mayWrite(c, req.Name, command); err != nil {
		return r, err
	}
	key, err := s.KeyAtLeader(req.Attempt, NoWait)
	if err != nil {
		return r, err
	}
	command.Principal, command.Request, r.Key = c.Principal, req.Digest.Request(key), key.text
	var reply cluster.Reply[*fsmpb.Outcome]
	if req.ifExists {
		reply, err = s.proposeIfExists(ctx, req.Received, command)
	} else {
		if key.generated {
			// Drop the generated idempotency key: the write then gets one from its log entry, which takes less space.
			// reply.Key returns that one.
			command.Request.Key = ""
		}
		s.keyLocks.awaitEarlierWrites(ctx, command.Ops) // so as not to starve writes with "If-Match: *"
		reply, err = s.node.Write(ctx, req.Received, command)
		if key.generated {
			r.Key = reply.Key
		}
	}
	if err != nil {
		return r, err
	}
	r.Index = reply.Index
	if p := (requestInfo{c, req.Name, key}).refusal(reply.Outcome, reply.Waited); p != nil {
		// A wrong_lease refusal that names a lease, but no key, means that a token was sent for the wrong lease.
		// Find that token, and replace the default detail, which is about a key's owner.
		for _, t := range command.Tokens {
			if p.Code == wire.CodeWrongLease && p.Lease != "" && p.Key == "" && t.Token == p.Token && t.Lease != p.Lease {
				p.Detail = belongsElsewhere(reply.Outcome, t.Lease)
			}
		}
		return r, p
	}
	if len(reply.Outcome.Ops) != opCount { // would be a bug
		return r, errors.New("the outcome of a write lacks operations")
	}
	for _, op := range reply.Outcome.Ops {
		s.warnIfAmbiguous(c, op.Key)
	}
	r.Value = reply.Outcome
	return r, nil
}

// mayWrite checks the caller's permission for each operation of a write. name is the name that the request is about, or
// "" for a transaction.
//
// The caller must also be allowed to know of each lease that the write names, because the state machine's refusal could
// reveal facts about it. That is so if it may read or acquire the lease, or if the lease is called name.
func mayWrite(c *Caller, name string, command *fsmpb.Write) error {
	if err := c.RequireAuthenticated(); err != nil {
		return err
	}
	for _, t := range command.Tokens {
		if t.Lease != "" && !c.mayKnowLease(t.Lease, name) {
			return c.Deny(c.Principal + " may not use this lease")
		}
	}
	for _, op := range command.Ops {
		action := access.Write
		if op.Kind == fsmpb.WriteOp_KIND_CHECK {
			action = access.Read
		}
		err := c.May(action, PermissionName(op.Key))
		if err == nil && op.Force { // a forced move needs the admin permission, which applies to no particular name ("")
			err = c.May(access.Admin, "")
		}
		if err != nil {
			return err
		}
	}
	return nil
}
