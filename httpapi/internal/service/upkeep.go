package service

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// upkeepNode is apart from Node, because other programs implement httpapi.Node, which therefore can't grow.
type upkeepNode interface {
	DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (cluster.Reply[*fsmpb.Outcome], error)
	RecordBackup(ctx context.Context, received time.Time, c *fsmpb.BackupSaved) (cluster.Reply[*fsmpb.Outcome], error)
}

var _ upkeepNode = (*cluster.Node)(nil)

func (s *Service) upkeep() (upkeepNode, error) {
	if node, ok := s.node.(upkeepNode); ok {
		return node, nil
	}
	return nil, problem.New(wire.CodeNotFound, "this node does not offer the call")
}

// A DeletePrefix is one step of a deletion by prefix.
type DeletePrefix struct {
	Attempt
	wire.DeletePrefixRequest
	AsOfGiven bool
}

// DeletePrefix deletes keys of any lease, for an admin.
func (s *Service) DeletePrefix(ctx context.Context, c *Caller, q DeletePrefix) (r Result[*wire.DeletedPrefix], err error) {
	if err := cmp.Or(c.Admin(), s.limits.checkDeletePrefix(q)); err != nil {
		return r, err
	}
	command := &fsmpb.DeletePrefix{Prefix: q.Prefix, After: q.After, AsOf: q.AsOf, Principal: c.Principal, Limit: fsm.MaxDeletionLimit}
	if q.DryRun {
		var keys []*fsm.Key
		var o *fsmpb.Outcome
		if r.Meta, err = s.Read(ctx, q.Attempt, false, func(s *fsm.State) { keys, o = s.PlanDeletion(command) }); err != nil {
			return r, err
		}
		r.Value, err = deletedPrefix(asked{caller: c}, o, keys, true)
		return r, err
	}
	key, err := s.KeyAtLeader(q.Attempt, 0)
	node, missing := s.upkeep()
	if err = cmp.Or(err, missing); err != nil {
		return r, err
	}
	command.Request = NewDigest("POST /v1/delete-prefix").Text(q.Prefix).Text(q.After).Number(q.AsOf).Request(key)
	reply, err := node.DeletePrefix(ctx, q.Received, command)
	r.Meta = (Meta{Index: reply.Index, Key: key.text})
	if err == nil {
		r.Value, err = deletedPrefix(asked{c, q.Prefix, key}, reply.Outcome, nil, false)
	}
	c.auditDeletion(q, r.Value, err)
	return r, err
}

func (l *Limits) checkDeletePrefix(q DeletePrefix) error {
	switch {
	case q.Prefix == "":
		return problem.Invalid("prefix", "must not be empty: that would delete all keys")
	case len(q.Prefix) > l.NameBytes:
		return problem.TooLong("prefix", len(q.Prefix), l.NameBytes)
	case fsm.HasControl(q.Prefix):
		return problem.Invalid("prefix", "must not contain control characters: no key has them")
	case len(q.After) > l.NameBytes:
		return problem.TooLong("after", len(q.After), l.NameBytes)
	case q.AsOfGiven:
		return within("as_of", q.AsOf, 1, wire.MaxNumber)
	}
	return nil
}

func deletedPrefix(a asked, o *fsmpb.Outcome, keys []*fsm.Key, dryRun bool) (*wire.DeletedPrefix, error) {
	if o.Field == "as_of" {
		return nil, problem.Invalid("as_of", "must be an index that this cluster has reached since its last restore: start with a new dry run")
	}
	if p := a.refusal(o, 0); p != nil {
		return nil, p
	}
	d := o.Deletion
	answer := &wire.DeletedPrefix{Count: d.Keys, Bytes: d.Bytes, Kept: d.Kept, AsOf: d.AsOf, Next: d.Next, DryRun: dryRun}
	for _, k := range keys {
		answer.Keys = append(answer.Keys, wire.MatchedKey{Key: k.Key, Version: k.Version, Bytes: uint64(len(k.Value)), Lease: k.Lease})
	}
	return answer, nil
}

// auditDeletion writes a line for each step, also where the cluster has no permissions.
func (c *Caller) auditDeletion(q DeletePrefix, done *wire.DeletedPrefix, err error) {
	fields := c.auditFields("prefix", q.Prefix, "after", q.After)
	if err != nil {
		c.Guard.audit.Warn("deleting by prefix failed, or its outcome is unknown", append(fields, "error", err)...)
		return
	}
	c.Guard.audit.Info("deleted by prefix", append(fields, "keys", done.Count, "bytes", done.Bytes, "kept", done.Kept, "as_of", done.AsOf)...)
}

// BackupSaved records the time of the last backup. Only its client knows that a backup was stored:
// a node may send all of it into a socket whose reader then fails.
func (s *Service) BackupSaved(ctx context.Context, c *Caller, a Attempt, q wire.BackupSavedRequest) (r Result[*wire.BackupSaved], err error) {
	node, missing := s.upkeep()
	if err := cmp.Or(c.MayBackUp(), within("index", q.Index, 1, wire.MaxNumber), missing); err != nil {
		return r, err
	}
	key, err := s.KeyAtLeader(a, 0)
	if err != nil {
		return r, err
	}
	var clusterID string
	var index uint64
	switch r.Meta, err = s.Read(ctx, a, false, func(s *fsm.State) { clusterID, index = s.ClusterID(), s.Index() }); {
	case err != nil:
		return r, err
	case q.ClusterID != clusterID:
		return r, problem.Invalid("cluster_id", "must be this cluster's, "+clusterID)
	case q.Index > index:
		return r, problem.Invalid("index", "must not be above this cluster's, "+strconv.FormatUint(index, 10))
	}
	id := NewDigest("POST /v1/snapshot/saved").Text(q.ClusterID).Number(q.Index).Request(key)
	reply, err := node.RecordBackup(ctx, a.Received, &fsmpb.BackupSaved{Principal: c.Principal, Request: id})
	r.Meta = Meta{Index: reply.Index, Key: key.text}
	r.Value = &wire.BackupSaved{Recorded: true}
	return r, asked{caller: c, key: key}.verdict(reply, err)
}
