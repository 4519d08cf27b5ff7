package service

import (
	"cmp"
	"context"
	"strconv"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file has two operations for operators: deleting keys by prefix, and recording that a backup was saved.

// A DeletePrefix is a request for one step of a deletion by prefix. A step handles a limited number of keys, and its
// answer says where the next step continues.
//
// The step begins behind the key After. It keeps the keys that were written after the log index AsOf ("as_of" in JSON).
// By default, AsOf is the current index.
type DeletePrefix struct {
	Attempt
	wire.DeletePrefixRequest
	AsOfGiven bool // whether the request has the field as_of, so that an explicit 0 can be refused
}

// DeletePrefix performs one step of a deletion by prefix, whichever leases own the keys. Only admins may call it. A
// dry run lists the keys that the step would delete. Both refuse a prefix that would destroy a Terraform state without
// covering its name (stateprefix.go).
func (s *Service) DeletePrefix(ctx context.Context, c *Caller, req DeletePrefix) (r Result[*wire.DeletedPrefix], err error) {
	if err := cmp.Or(c.RequireAdmin(), s.limits.checkDeletePrefix(req)); err != nil {
		return r, err
	}
	command := &fsmpb.DeletePrefix{Prefix: req.Prefix, After: req.After, AsOf: req.AsOf, Principal: c.Principal, Limit: fsm.MaxDeletionLimit}
	if req.DryRun {
		var keys []*fsm.Key
		var o *fsmpb.Outcome
		var refusal error
		r.Meta, err = s.Read(ctx, req.Attempt, LinearizableRead, func(s *fsm.State) {
			keys, o = s.PlanDeletion(command)
			refusal = checkTerraformState(s, req.Prefix)
		})
		if err := cmp.Or(err, refusal); err != nil {
			return r, err
		}
		r.Value, err = deletedPrefix(requestInfo{caller: c}, o, keys, req.DryRun)
		return r, err
	}
	key, err := s.KeyAtLeader(req.Attempt, NoWait)
	if err != nil {
		return r, err
	}
	command.Request = NewDigest("POST /v1/delete-prefix").Text(req.Prefix).Text(req.After).Number(req.AsOf).Request(key)
	decided, err := s.protectTerraformState(ctx, req.Attempt, command)
	if err != nil {
		c.auditDeletion(req, nil, err)
		return r, err
	}
	reply := cluster.Reply[*fsmpb.Outcome]{Index: decided.GetIndex(), Outcome: decided}
	if decided == nil {
		reply, err = s.node.DeletePrefix(ctx, req.Received, command)
	}
	r.Meta = (Meta{Index: reply.Index, Key: key.text})
	if err == nil {
		// Only a dry run has keys to list.
		r.Value, err = deletedPrefix(requestInfo{c, req.Prefix, key}, reply.Outcome, nil, req.DryRun)
	}
	c.auditDeletion(req, r.Value, err)
	return r, err
}

func (l *Limits) checkDeletePrefix(req DeletePrefix) error {
	switch {
	case req.Prefix == "":
		return problem.Invalid("prefix", "must not be empty: that would delete all keys")
	case len(req.Prefix) > l.NameBytes:
		return problem.TooLong("prefix", len(req.Prefix), l.NameBytes)
	case fsm.HasControl(req.Prefix):
		return problem.Invalid("prefix", "must not contain control characters: no key has them")
	case len(req.After) > l.StoredKeyBytes():
		return problem.TooLong("after", len(req.After), l.StoredKeyBytes())
	case req.AsOfGiven:
		return checkRange("as_of", req.AsOf, 1, wire.MaxNumber)
	}
	return nil
}

// deletedPrefix converts the outcome of a step to its answer or refusal. keys are the keys that a dry run has found.
// info identifies the request, for the wording of a refusal.
func deletedPrefix(info requestInfo, o *fsmpb.Outcome, keys []*fsm.Key, dryRun bool) (*wire.DeletedPrefix, error) {
	if o.Field == "as_of" { // the state machine has refused this field
		return nil, invalidAsOf()
	}
	if p := info.refusal(o, notWaited); p != nil {
		return nil, p
	}
	deletion := o.Deletion
	answer := &wire.DeletedPrefix{Count: deletion.Keys, Bytes: deletion.Bytes, Kept: deletion.Kept, AsOf: deletion.AsOf, Next: deletion.Next, DryRun: dryRun}
	for _, k := range keys {
		answer.Keys = append(answer.Keys, wire.MatchedKey{Key: k.Key, Version: k.Version, Bytes: uint64(len(k.Value)), Lease: k.Lease})
	}
	return answer, nil
}

func invalidAsOf() error {
	return problem.Invalid("as_of", "must be an index that this cluster has reached since it was founded or last restored: start with a new dry run")
}

// auditDeletion logs one step of a deletion by prefix, even if the cluster has no permissions.
func (c *Caller) auditDeletion(req DeletePrefix, done *wire.DeletedPrefix, err error) {
	fields := c.auditFields("prefix", req.Prefix, "after", req.After)
	if err != nil {
		c.Authorizer.audit.Warn("deleting by prefix failed, or its outcome is unknown", append(fields, "error", err)...)
		return
	}
	c.Authorizer.audit.Info("deleted by prefix", append(fields, "keys", done.Count, "bytes", done.Bytes, "kept", done.Kept, "as_of", done.AsOf)...)
}

// BackupSaved records the time of the last backup. The client reports the backup, because only the client knows that
// it was stored: a node may send a complete backup to a client that then fails.
func (s *Service) BackupSaved(ctx context.Context, c *Caller, a Attempt, req wire.BackupSavedRequest) (r Result[*wire.BackupSaved], err error) {
	if err := cmp.Or(c.MayBackUp(), checkRange("index", req.Index, 1, wire.MaxNumber)); err != nil {
		return r, err
	}
	key, err := s.KeyAtLeader(a, NoWait)
	if err != nil {
		return r, err
	}
	var clusterID string
	var index uint64
	r.Meta, err = s.Read(ctx, a, LinearizableRead, func(s *fsm.State) { clusterID, index = s.ClusterID(), s.Index() })
	switch {
	case err != nil:
		return r, err
	case req.ClusterID != clusterID:
		return r, problem.Invalid("cluster_id", "must be this cluster's, "+clusterID)
	case req.Index > index:
		return r, problem.Invalid("index", "must not be above this cluster's, "+strconv.FormatUint(index, 10))
	}
	id := NewDigest("POST /v1/snapshot/saved").Text(req.ClusterID).Number(req.Index).Request(key)
	reply, err := s.node.RecordBackup(ctx, a.Received, &fsmpb.BackupSaved{Principal: c.Principal, Request: id})
	r.Meta = Meta{Index: reply.Index, Key: key.text}
	r.Value = &wire.BackupSaved{Recorded: true}
	return r, requestInfo{caller: c, key: key}.errorOf(reply, err)
}
