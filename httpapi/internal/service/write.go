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

// A KeyWrite is a guarded write of one key.
type KeyWrite struct {
	Attempt
	Name  string
	Fence Fence
	// Only a put has these:
	Value       []byte
	ContentType string
}

// CheckContentType says what is wrong with the Content-Types of a put.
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
func (s *Service) Put(ctx context.Context, c *Caller, q KeyWrite) (Result[*wire.Put], error) {
	if len(q.Value) > s.limits.ValueBytes {
		return Result[*wire.Put]{}, problem.TooLarge("body", int64(len(q.Value)), int64(s.limits.ValueBytes))
	}
	if err := CheckContentType(q.ContentType); err != nil {
		return Result[*wire.Put]{}, err
	}
	if q.ContentType == "application/x-www-form-urlencoded" { // 'curl -d' says that of every body. Nobody chose it
		q.ContentType = ""
	}
	op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Value: q.Value, ContentType: q.ContentType, Open: q.Fence.open}
	r, done, err := s.writeOne(ctx, c, &q, op, "PUT /v1/kv/"+q.Name)
	return Result[*wire.Put]{r.Meta, &wire.Put{Key: q.Name, Version: r.Value.GetVersion(), Watermark: done.GetWatermark()}}, err
}

// Delete removes a value. The watermark stays.
func (s *Service) Delete(ctx context.Context, c *Caller, q KeyWrite) (Result[*wire.Deleted], error) {
	r, done, err := s.writeOne(ctx, c, &q, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE}, "DELETE /v1/kv/"+q.Name)
	return Result[*wire.Deleted]{r.Meta, &wire.Deleted{Key: q.Name, Deleted: done.GetDeleted(), Watermark: done.GetWatermark()}}, err
}

// Fence raises a watermark.
func (s *Service) Fence(ctx context.Context, c *Caller, q KeyWrite) (Result[*wire.Fenced], error) {
	r, done, err := s.writeOne(ctx, c, &q, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_FENCE}, "POST /v1/kv/"+q.Name+"/fence")
	return Result[*wire.Fenced]{r.Meta, &wire.Fenced{Key: q.Name, Watermark: done.GetWatermark()}}, err
}

func (s *Service) writeOne(ctx context.Context, c *Caller, q *KeyWrite, op *fsmpb.WriteOp, scope string) (r Result[*fsmpb.Outcome], done *fsmpb.OpOutcome, err error) {
	if err := s.limits.CheckName("key", q.Name); err != nil {
		return r, nil, err
	}
	f := &q.Fence
	op.Key, op.IfVersion = q.Name, f.ifVersion
	d := f.headers.addTo(NewDigest(scope))
	if op.Kind == fsmpb.WriteOp_KIND_PUT {
		d = d.Text(op.ContentType)
	}
	command := &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: f.token, Lease: f.lease}}, Guard: f.guard, Ops: []*fsmpb.WriteOp{op}}
	if r, err = s.Write(ctx, c, Write{Attempt: q.Attempt, Name: q.Name, Command: command, Digest: d.Body(op.Value), ifExists: f.ifExists}); err != nil {
		return r, nil, err
	}
	return r, r.Value.Ops[0], nil
}

// A Write is any guarded write, in the log's form, but without its principal and identity.
type Write struct {
	Attempt
	Name    string // that the request is about; "": it is a transaction
	Command *fsmpb.Write
	Digest  Digest

	ifExists bool
}

// Write checks the permissions for a write, and proposes it. A success has a result for each operation.
func (s *Service) Write(ctx context.Context, c *Caller, q Write) (r Result[*fsmpb.Outcome], err error) {
	w, count := q.Command, len(q.Command.Ops)
	if err := mayWrite(c, q.Name, w); err != nil {
		return r, err
	}
	key, err := s.KeyAtLeader(q.Attempt, 0)
	if err != nil {
		return r, err
	}
	w.Principal, w.Request, r.Key = c.Principal, q.Digest.Request(key), key.text
	var reply cluster.Reply[*fsmpb.Outcome]
	if q.ifExists {
		reply, err = s.proposeIfExists(ctx, q.Received, w)
	} else {
		if key.made {
			w.Request.Key = "" // the entry gives it one, which takes less room
		}
		s.turns.yield(ctx, w.Ops)
		reply, err = s.node.Write(ctx, q.Received, w)
		if key.made {
			r.Key = reply.Key
		}
	}
	if err != nil {
		return r, err
	}
	r.Index = reply.Index
	if p := (asked{c, q.Name, key}).refusal(reply.Outcome, reply.Waited); p != nil {
		for _, t := range w.Tokens {
			if p.Code == wire.CodeWrongLease && p.Lease != "" && p.Key == "" && t.Token == p.Token && t.Lease != p.Lease {
				p.Detail = belongsElsewhere(reply.Outcome, t.Lease)
			}
		}
		return r, p
	}
	if len(reply.Outcome.Ops) != count { // would be a bug
		return r, errors.New("the outcome of a write lacks operations")
	}
	for _, op := range reply.Outcome.Ops {
		s.reviewName(c, op.Key)
	}
	r.Value = reply.Outcome
	return r, nil
}

// mayWrite also refuses a write that names a lease which the caller may not know of: the reason of a
// refusal by the cluster would tell of it.
func mayWrite(c *Caller, name string, w *fsmpb.Write) error {
	if err := c.Known(); err != nil {
		return err
	}
	for _, t := range w.Tokens {
		if t.Lease != "" && !c.knows(t.Lease, name) {
			return c.Deny(c.Principal + " may not use this lease")
		}
	}
	for _, op := range w.Ops {
		action := access.Write
		if op.Kind == fsmpb.WriteOp_KIND_CHECK {
			action = access.Read
		}
		err := c.May(action, PermissionName(op.Key))
		if err == nil && op.Force {
			err = c.May(access.Admin, "")
		}
		if err != nil {
			return err
		}
	}
	return nil
}
