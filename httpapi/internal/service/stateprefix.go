package service

import (
	"context"
	"iter"
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
)

// This file keeps a deletion by prefix from destroying a Terraform state that the prefix does not cover.
//
// The Terraform state tf/net is stored in keys such as tf/net/0 (statekeys.go). An admin who deletes the prefix
// tf/net/ means the states below it, such as tf/net/prod, but that prefix matches the keys of tf/net, too.

// protectTerraformState checks one step of a deletion at the leader, before the step is proposed. It refuses a new step
// whose prefix matches keys of a Terraform state without covering its name, or that would delete only a part of a state
// (wholestates.go). If the step has been decided before, it returns that outcome, and the caller must not propose the
// step again.
//
// If the step has no AsOf, it gets the index of the check. So it keeps a Terraform state that is saved between the
// check and the step.
func (s *Service) protectTerraformState(ctx context.Context, a Attempt, step *fsmpb.DeletePrefix) (decided *fsmpb.Outcome, err error) {
	mayMatchStates := strings.HasPrefix(step.Prefix, statePrefix) || strings.HasPrefix(statePrefix, step.Prefix)
	if !mayMatchStates {
		return nil, nil
	}
	var index uint64
	var refusal error
	_, err = s.Read(ctx, a, LinearizableRead, func(state *fsm.State) {
		index = state.Index()
		decided = state.Decided(step.Principal, step.Request)
		refusal = checkTerraformState(state, step.Prefix)
	})
	switch {
	case err != nil:
		return nil, err
	case decided != nil: // a retry gets its first outcome, whatever has been saved since (P10)
		return decided, nil
	case refusal != nil:
		return nil, refusal
	case step.AsOf > index: // the log may reach that index before the step, with keys that the check has not seen
		return nil, invalidAsOf()
	case step.AsOf == 0:
		step.AsOf = index
	}
	return nil, s.checkStatesStayWhole(ctx, step)
}

// checkTerraformState refuses a prefix that matches keys of a stored Terraform state without covering its name. Only
// keys that have a value, and that the state's lease owns, count.
func checkTerraformState(state *fsm.State, prefix string) error {
	name, ok := uncoveredName(prefix)
	if !ok {
		return nil
	}
	for segment := range stateSegments() {
		key := name + "/" + segment
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		if k, ok := state.Key(key); ok && k.Present && k.Lease == name {
			return problem.Invalid("prefix", "would also destroy the Terraform state "+quotedState(name)+
				", which is stored in keys with this prefix. Delete each state below it by its own name: see docs/guide/terraform.md")
		}
	}
	return nil
}

// uncoveredName returns the only name of a Terraform state whose keys the prefix can match without covering that name.
// It ends at the prefix's last slash. ok is false if no Terraform state can have that name.
func uncoveredName(prefix string) (name string, ok bool) {
	name, _, _ = strings.CutLast(prefix, "/")
	return name, strings.HasPrefix(name, statePrefix)
}

// stateSegments yields all the segments for which isStatePart is true. Looking each of them up takes a bounded time,
// whereas any number of other keys can begin with a state's name.
func stateSegments() iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield(".last") || !yield(".next") {
			return
		}
		for slot := range lastSlot + 1 {
			head := strconv.Itoa(slot)
			if !yield(head) {
				return
			}
			for part := 1; part <= lastPart; part++ {
				if !yield(head + "." + strconv.Itoa(part)) {
					return
				}
			}
		}
	}
}
