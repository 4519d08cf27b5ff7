package terraform

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// These tests delete states by prefix, as an admin does with 'fencepost kv delete-prefix'.

func (l *leader) deleteStep(req wire.DeletePrefixRequest) (*wire.DeletedPrefix, error) {
	r, err := l.backend.service.DeletePrefix(l.t.Context(), l.caller, service.DeletePrefix{Attempt: l.q.Attempt, DeletePrefixRequest: req})
	return r.Value, err
}

// dryRun returns the index that a dry run reports now.
func (l *leader) dryRun() uint64 {
	l.t.Helper()
	r, err := l.deleteStep(wire.DeletePrefixRequest{Prefix: name, DryRun: true})
	l.must(err)
	return r.AsOf
}

// wantRefused checks that a step of a deletion is refused with the given text, and deletes nothing.
func (l *leader) wantRefused(req wire.DeletePrefixRequest, text string) {
	l.t.Helper()
	before := len(l.keys())
	_, err := l.deleteStep(req)
	if codeOf(err) != wire.CodeInvalidRequest || !strings.Contains(err.Error(), text) || len(l.keys()) != before {
		l.t.Fatalf("got %v and %d keys, want %q and %d keys", err, len(l.keys()), text, before)
	}
}

// wantWholeOrGone checks that the newest state is states[0] or missing, and each earlier one is among states or missing.
func (l *leader) wantWholeOrGone(states ...[]byte) {
	l.t.Helper()
	for back := range len(states) + 1 {
		allowed := states
		if back == 0 {
			allowed = states[:1]
		}
		got, err := l.get(back)
		whole := false
		for _, state := range allowed {
			whole = whole || err == nil && bytes.Equal(got, state)
		}
		if !whole && codeOf(err) != wire.CodeNotFound {
			l.t.Fatalf("back=%d: got %d bytes (%.12q), %v; want a whole state or none", back, len(got), got, err)
		}
	}
}

// beforeWrites calls do before each of the leader's writes, with the number of that write.
func (l *leader) beforeWrites(do func(write int)) {
	writes := 0
	l.onWrite = func(_ *fsmpb.Write, apply func()) error {
		do(writes)
		writes++
		apply()
		return nil
	}
}

// The dry run comes before each write of an upload. Another leader deletes before each later write, or after the last.
func TestADeletionAsOfAnyMomentOfAnUploadLeavesItsStateWhole(t *testing.T) {
	t.Parallel()
	const firstPart = 1 // the number of the write that puts it
	old, next := random(1, threeParts), random(2, threeParts)
	for dryRun := range writesOfThreeParts {
		for deletion := dryRun; deletion <= writesOfThreeParts; deletion++ {
			t.Run(fmt.Sprintf("dry run at %d, deletion at %d", dryRun, deletion), func(t *testing.T) {
				l := newLeader(t, nil)
				admin := newLeader(t, l.Cluster)
				l.t, admin.t = t, t
				l.run("A", old)
				l.lock("B")
				var asOf uint64
				refusal := errors.New("the deletion has not run")
				act := func(write int) {
					if write == dryRun {
						asOf = admin.dryRun()
					}
					if write == deletion {
						_, refusal = admin.deleteStep(wire.DeletePrefixRequest{Prefix: name, AsOf: asOf})
					}
				}
				l.beforeWrites(act)

				l.must(l.put("B", next))
				if deletion == writesOfThreeParts {
					act(deletion)
				}

				if dryRun <= firstPart { // the dry run has listed no part of the new state
					l.must(refusal)
					l.want(next)
					return
				}
				l.want(next, old)
				if codeOf(refusal) != wire.CodeInvalidRequest {
					t.Fatalf("the deletion got %v, want a refusal", refusal)
				}
				_, err := admin.deleteStep(wire.DeletePrefixRequest{Prefix: name, AsOf: admin.dryRun()})
				l.must(err)
				l.want()
			})
		}
	}
}

// The earlier state lies behind the deletion's first step, but the refusal must come before anything is deleted.
func TestADeletionAsOfTheUploadOfAnEarlierStateIsRefusedAtOnce(t *testing.T) {
	l := newLeader(t, nil)
	l.lock("A")
	l.fill(fsm.MaxDeletionLimit)
	var asOf uint64
	l.beforeWrites(func(int) { asOf = l.dryRun() })
	earlier := random(1, 2*partBytes)
	l.must(l.put("A", earlier))
	l.onWrite = nil
	l.run("B", []byte("{}"))

	for _, prefix := range []string{"t", "tf/", name} {
		l.wantRefused(wire.DeletePrefixRequest{Prefix: prefix, AsOf: asOf}, "start with a new dry run")
	}

	l.want([]byte("{}"), earlier)
}

func TestTheRemainsOfAnUploadCanBeDeletedOnceItsLockHasEnded(t *testing.T) {
	l := newLeader(t, nil)
	l.lock("A")
	l.failFrom(writesOfThreeParts-1, false)
	if err := l.put("A", random(1, 2*partBytes)); !errors.Is(err, cluster.ErrOutcomeUnknown) {
		t.Fatalf("got %v", err)
	}
	l.wantRefused(wire.DeletePrefixRequest{Prefix: name}, "force-unlock")

	l.lock("B")
	_, err := l.deleteStep(wire.DeletePrefixRequest{Prefix: name})

	if err != nil || len(l.keys()) != 0 {
		t.Errorf("got %v, and %d keys are left", err, len(l.keys()))
	}
}

// fill writes keys that sort before those of the state, and match the prefix name.
func (l *leader) fill(keys int) {
	l.t.Helper()
	for i := range keys {
		l.byHand(putOp(fmt.Sprintf("%s-%d", name, i), nil, nil))
	}
}

// Other keys make the first step end at each key of three states in turn.
func TestAStateIsWholeOrGoneBetweenTheStepsOfADeletion(t *testing.T) {
	t.Parallel()
	const recordsOfStates = 2 + 3*2 // two markers, and two parts for each state
	states := [][]byte{random(3, partBytes), random(2, partBytes), random(1, partBytes)}
	for inFirstStep := 1; inFirstStep < recordsOfStates; inFirstStep++ {
		l := newLeader(t, nil)
		l.run("A", states[2])
		l.run("B", states[1])
		l.run("C", states[0])
		l.fill(fsm.MaxDeletionLimit - inFirstStep)

		first, err := l.deleteStep(wire.DeletePrefixRequest{Prefix: name})
		if err != nil || !strings.HasPrefix(first.Next, name+"/") {
			t.Fatalf("got %+v, %v; want a step that ends among the state's keys", first, err)
		}
		l.wantWholeOrGone(states...)

		// The same upload as before the deletion is no retry. The deletion's next step must keep it.
		l.must(l.put("C", states[0]))
		_, err = l.deleteStep(wire.DeletePrefixRequest{Prefix: name, After: first.Next, AsOf: first.AsOf})
		l.must(err)
		l.want(states[0])
	}
}

func TestDeletingEarlierStatesLeavesNoneOfAnInterruptedDeletion(t *testing.T) {
	l := newLeader(t, nil)
	l.run("A", []byte("{}"))
	l.fill(fsm.MaxDeletionLimit - 1)
	_, err := l.deleteStep(wire.DeletePrefixRequest{Prefix: name})
	l.must(err)
	if got, err := l.get(1); string(got) != "{}" {
		t.Fatalf("the earlier state is %q, %v", got, err)
	}

	const onlyEarlier = true
	_, err = l.backend.Delete(t.Context(), l.caller, l.q, "A", onlyEarlier)

	l.must(err)
	if got, err := l.get(1); codeOf(err) != wire.CodeNotFound {
		t.Errorf("the earlier state is %q, %v; want none", got, err)
	}
}

// No marker shows that the newest of several plain states is gone, so the one before it would take its place.
func TestADeletionThatWouldPauseAmongPlainStatesIsRefused(t *testing.T) {
	l := newLeader(t, nil)
	l.runPlain("A", []byte("{}"))
	l.runPlain("B", []byte("{ }"))
	l.fill(fsm.MaxDeletionLimit - 2)

	l.wantRefused(wire.DeletePrefixRequest{Prefix: name}, "DELETE /tf/a?all=true")

	l.want([]byte("{ }"), []byte("{}"))

	// If the deletion keeps the newest state, it may pause among the earlier ones.
	asOf := l.dryRun()
	l.runPlain("C", []byte("{  }"))
	_, err := l.deleteStep(wire.DeletePrefixRequest{Prefix: name, AsOf: asOf})
	l.must(err)
	l.want([]byte("{  }"), []byte("{ }"))
}

func TestAStepThatSkipsTheBeginningOfAStateIsRefused(t *testing.T) {
	l := newLeader(t, nil)
	state := random(1, 2*partBytes)
	l.run("A", state)

	for _, after := range []string{lastKey, "/0", "/0.1"} {
		l.wantRefused(wire.DeletePrefixRequest{Prefix: name, After: name + after}, "start with a new dry run")
	}

	l.want(state)
}

func TestAnUploadThatHasLostAPartStartsAgain(t *testing.T) {
	t.Parallel()
	state := random(1, threeParts)
	for _, part := range []int{1, 2} {
		l := newLeader(t, nil)
		other := newLeader(t, l.Cluster)
		l.lock("A")
		lost := false
		l.beforeWrites(func(write int) {
			if write == writesOfThreeParts-1 {
				before := len(l.keys())
				other.byHand(deleteOp(partKey(headKey(name, 0), part), nil))
				lost = len(l.keys()) < before
			}
		})

		l.must(l.put("A", state))

		if !lost {
			t.Fatalf("part %d was not deleted", part)
		}
		l.want(state)
	}
}
