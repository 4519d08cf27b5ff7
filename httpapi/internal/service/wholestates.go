package service

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
)

// This file refuses a deletion by prefix that would leave a Terraform state damaged.
//
// An upload takes several log entries. It writes the marker tf/NAME/.next, then the parts, such as tf/NAME/0.1, and at
// last the head tf/NAME/0 together with the marker tf/NAME/.last. A deletion keeps the keys that were written after its
// index AsOf. So if AsOf lies within an upload, the deletion would take the first parts, and keep the head.
//
// The check need not be atomic with the step. AsOf is in the past, so an upload that begins after the check has no
// parts that the step deletes.
//
// A deletion may also pause or break off between two steps. That does no harm, because it goes in the order of the
// keys: .last comes before the heads, and each head before its parts. Package terraform serves no newest state without
// .last, and no earlier one without its head.

// plainStateType is the Content-Type of the head of an uncompressed state. Such a state is served even without .last.
const plainStateType = "application/json"

// checkStatesStayWhole refuses a step that would damage a Terraform state. The first step of a deletion also checks
// all later ones, so that a refusal comes before anything is deleted. This node must have applied the index step.AsOf.
func (s *Service) checkStatesStayWhole(ctx context.Context, step *fsmpb.DeletePrefix) error {
	planned := proto.CloneOf(step)
	for {
		var next string
		var refusal error
		_, err := s.Read(ctx, Attempt{}, StaleRead, func(state *fsm.State) {
			keys, outcome := state.PlanDeletion(planned)
			next = outcome.GetDeletion().GetNext()
			refusal = deletionCheck{state, step}.firstRefusal(keys, planned.After)
		})
		switch {
		case err != nil:
			return err
		case refusal != nil:
			return refusal
		case next == "" || step.After != "":
			return nil
		}
		planned.After = next
	}
}

// A deletionCheck checks the keys that a deletion would delete, in the requested step or in a later one.
type deletionCheck struct {
	state *fsm.State
	step  *fsmpb.DeletePrefix // the requested step
}

// firstRefusal checks the keys of one planned step, which begins behind the key after.
func (c deletionCheck) firstRefusal(keys []*fsm.Key, after string) error {
	for _, k := range keys {
		name := PermissionName(k.Key)
		if name == k.Key || name != k.Lease { // not a key of a Terraform state
			continue
		}
		var refusal error
		switch slot, _, isPart := strings.Cut(k.Key[len(name+"/"):], "."); {
		case slot == "": // a marker
		case isPart:
			refusal = c.checkPart(k, name+"/"+slot)
		default:
			refusal = c.checkHead(k, after)
		}
		if refusal != nil {
			return refusal
		}
	}
	return nil
}

// checkPart refuses the deletion of a part whose head would stay, or may still be written.
func (c deletionCheck) checkPart(part *fsm.Key, headKey string) error {
	name := part.Lease
	if c.kept(name, headKey) != nil {
		return partOfState(name)
	}
	// While an upload is unfinished, the value of .next is the key of its head.
	next := c.stored(name, name+"/.next")
	if next == nil || string(next.Value) != headKey {
		return nil
	}
	if holder := c.state.LastHolder(name); holder == nil || holder.Token != next.Token { // the upload has lost its lock
		return nil
	}
	return problem.Invalid("as_of", "lies within an unfinished upload of the Terraform state "+quotedState(name)+". "+
		"Wait until that run has ended, or force-unlock it if it has died. Then start with a new dry run")
}

// checkHead refuses the deletion of the newest head if .last would stay. It also refuses a deletion that would pause
// before the head of an uncompressed state, because that earlier state could then pass for the newest. The step that
// deletes the head begins behind the key after.
func (c deletionCheck) checkHead(head *fsm.Key, after string) error {
	name := head.Lease
	last := c.kept(name, name+"/.last") // its value is the key of the newest head
	if last != nil && string(last.Value) == head.Key {
		return partOfState(name)
	}
	wouldPause := after != c.step.After && strings.HasPrefix(after, name+"/")
	if last == nil && wouldPause && head.ContentType == plainStateType {
		return problem.Invalid("prefix", "matches the Terraform state "+quotedState(name)+", which is stored in an old form "+
			"that can't be deleted in several steps. Delete that state first, with DELETE /"+name+"?all=true")
	}
	return nil
}

// stored returns the record of a key of the Terraform state name. It returns nil if the key has no value, or another
// owner.
func (c deletionCheck) stored(name, key string) *fsm.Key {
	if k, ok := c.state.Key(key); ok && k.Present && k.Lease == name {
		return k
	}
	return nil
}

// kept is like stored, but also returns nil if the deletion will delete the key.
func (c deletionCheck) kept(name, key string) *fsm.Key {
	k := c.stored(name, key)
	if k != nil && (k.Version > c.step.AsOf || key <= c.step.After) {
		return k
	}
	return nil
}

func partOfState(name string) error {
	return problem.Invalid("as_of", "would delete only a part of the Terraform state "+quotedState(name)+", "+
		"because that state was being saved at this index, or the step begins among its keys: start with a new dry run")
}

// quotedState returns the name of a Terraform state as its user knows it, without "tf/".
func quotedState(name string) string { return strconv.Quote(strings.TrimPrefix(name, statePrefix)) }
