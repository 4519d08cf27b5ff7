package terraform

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// threeParts is the size of a random state that is stored in three parts.
const threeParts = 2*partBytes + 100

// writesOfThreeParts: one to begin, two parts, and the head.
const writesOfThreeParts = 4

// The leader dies at each write of an upload, which is committed or not. Terraform retries at the next.
func TestAStateIsStoredWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	old, next := random(1, threeParts), random(2, threeParts)
	for writes := range writesOfThreeParts {
		for _, applied := range []bool{false, true} {
			dying := newLeader(t, nil)
			dying.run("A", old)
			dying.lock("B")
			dying.failFrom(writes, applied)
			if err := dying.put("B", next); !errors.Is(err, cluster.ErrOutcomeUnknown) {
				t.Fatalf("write %d: got %v", writes, err)
			}
			successor := newLeader(t, dying.Cluster)
			if saved := applied && writes == writesOfThreeParts-1; saved {
				successor.want(next, old)
				successor.lock("C") // the repetition succeeds even so
			} else {
				successor.want(old)
			}
			successor.must(successor.put("B", next))
			successor.want(next, old)
			if n := successor.leftovers(); n != 0 {
				t.Errorf("write %d, applied %v: %d keys are left over", writes, applied, n)
			}
		}
	}
}

// A member of 0.1.0 that comes back would serve the compressed bytes as the state.
func TestNoStateIsSavedThatAMemberWouldMisread(t *testing.T) {
	t.Parallel()
	old := random(1, 100)
	l := newLeader(t, nil)
	l.run("A", old)
	l.lock("B")
	l.tooOld = &cluster.NotUnderstoodError{Member: "n3", Understands: 1, Need: 3}
	if err := l.put("B", random(2, 100)); !errors.Is(err, l.tooOld) {
		t.Errorf("got %v", err)
	}
	l.want(old)
}

// A leader pauses before each of its writes, and meanwhile another one saves under the same lock.
func TestUploadsAtTwoLeadersNeverMix(t *testing.T) {
	t.Parallel()
	slow := random(1, threeParts)
	for what, fast := range map[string][]byte{"the same": slow, "another": random(2, threeParts), "a small one": []byte("{}")} {
		for pause := range writesOfThreeParts {
			paused, writes := newLeader(t, nil), 0
			other := newLeader(t, paused.Cluster)
			paused.lock("A")
			paused.onWrite = func(_ *fsmpb.Write, apply func()) error {
				if writes++; writes == pause+1 {
					other.must(other.put("A", fast))
				}
				apply()
				if writes == pause+1 {
					other.want(fast)
				}
				return nil
			}
			if err := paused.put("A", slow); err != nil || writes <= pause {
				t.Fatalf("%s before write %d: got %v after %d writes", what, pause, err, writes)
			}
			if other.want(slow); other.leftovers() != 0 {
				t.Errorf("%s before write %d: %d keys are left over", what, pause, other.leftovers())
			}
		}
	}
}

func TestP4_ALockThatEndsDuringAnUpload(t *testing.T) {
	t.Parallel()
	for pause := range writesOfThreeParts {
		l, writes := newLeader(t, nil), 0
		other := newLeader(t, l.Cluster)
		l.lock("A")
		l.onWrite = func(_ *fsmpb.Write, apply func()) error {
			if writes++; writes == pause+1 {
				other.run("B", []byte("{}"))
			}
			apply()
			return nil
		}
		if err := l.put("A", random(1, threeParts)); codeOf(err) != wire.CodeLeaseLost {
			t.Errorf("write %d: got %v", pause, err)
		}
		var totals fsm.Totals
		l.See(func(s *fsm.State) { totals = s.Totals() })
		if l.want([]byte("{}")); l.leftovers() != 0 || totals.NewerIssued != 1 {
			t.Errorf("write %d: %d keys are left over, and the refusal counts %d times", pause, l.leftovers(), totals.NewerIssued)
		}
	}
}

func TestAStateWithoutRoomLeavesNothing(t *testing.T) {
	t.Parallel()
	for full := range writesOfThreeParts {
		l, writes := newLeader(t, nil), 0
		l.run("A", []byte("{}"))
		l.onWrite = func(w *fsmpb.Write, apply func()) error {
			if writes++; writes > full && w.Ops[0].Kind == fsmpb.WriteOp_KIND_PUT {
				return &cluster.QuotaError{}
			}
			apply()
			return nil
		}
		if _, ok := errors.AsType[*cluster.QuotaError](l.put("A", random(1, threeParts))); !ok {
			t.Fatalf("write %d was not refused", full)
		}
		if l.want([]byte("{}")); l.leftovers() != 0 {
			t.Errorf("write %d: %d keys are left over", full, l.leftovers())
		}
	}
}

func TestAbandonedPartsAreSwept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeader(t, nil)
		l.run("A", []byte("{}"))
		l.failFrom(3, false)
		if l.put("A", random(1, 3*partBytes)) == nil {
			t.Fatal("the upload has not failed")
		}
		l.Cluster.See(func(*fsm.State) { l.onWrite = nil })
		pass := func(d time.Duration) {
			time.Sleep(d)
			l.Apply(&fsmpb.Command{Op: &fsmpb.Command_Tick{Tick: &fsmpb.Tick{}}}) // which moves the cluster clock
		}
		pass(LockTTL + fsm.KeepEndedMS*time.Millisecond - time.Second)
		if h := l.holder(); h == nil || metadataOf(h, lockID) != "A" || l.leftovers() != 3 {
			t.Fatalf("while its holder could still save: the lock is %v, and %d keys are left over", h, l.leftovers())
		}
		pass(2 * time.Second)
		pass(sweepInterval)
		if held, _ := l.Held(); l.leftovers() != 0 || held != 0 {
			t.Errorf("%d keys are left over, and %d leases held", l.leftovers(), held)
		}
		l.want([]byte("{}"))
	})
}

func TestDamageIsAnError(t *testing.T) {
	t.Parallel()
	t.Run("compressed", func(t *testing.T) { checkDamage(t, (*leader).run, random(1, threeParts)) })
	t.Run("plain", func(t *testing.T) { checkDamage(t, (*leader).runPlain, random(1, 2*plainPartBytes+100)) })
}

func checkDamage(t *testing.T, run func(*leader, string, []byte), state []byte) {
	for _, earlier := range []bool{false, true} {
		for part := range 3 {
			for _, value := range [][]byte{nil, []byte("x")} {
				l := newLeader(t, nil)
				if earlier {
					run(l, "A", []byte("{}"))
				}
				run(l, "B", state)
				head := headKey(name, map[bool]int{true: 1}[earlier])
				if key := partKey(head, part); value == nil {
					l.byHand(deleteOp(key, nil))
				} else {
					l.byHand(putOp(key, value, nil))
				}
				if got, err := l.get(0); codeOf(err) != wire.CodeInternal {
					t.Errorf("part %d as %q: got %.12q, %v", part, value, got, err)
				}
				if _, err := l.backend.Delete(t.Context(), l.caller, l.q, "B", true); codeOf(err) != wire.CodeInternal {
					t.Errorf("part %d as %q: deleting the earlier states: got %v", part, value, err)
				}
				if got, err := l.get(1); earlier && string(got) != "{}" {
					t.Errorf("part %d as %q: the earlier state is %.12q, %v", part, value, got, err)
				}
				_, err := l.backend.Delete(t.Context(), l.caller, l.q, "B", false)
				l.must(err)
				if l.want(); len(l.keys()) != 0 {
					t.Errorf("part %d as %q: %d keys are left after DELETE", part, value, len(l.keys()))
				}
			}
		}
	}
}

func TestAnEarlierStateNeverPassesForTheNewest(t *testing.T) {
	l := newLeader(t, nil)
	l.run("A", []byte("{}"))
	l.run("B", []byte("{ }"))
	l.byHand(deleteOp(name+lastKey, nil))
	l.byHand(deleteOp(headKey(name, 1), nil))
	if got, err := l.get(0); codeOf(err) != wire.CodeNotFound {
		t.Errorf("got %q, %v", got, err)
	}
	if got, err := l.get(1); string(got) != "{}" {
		t.Errorf("the earlier state is %q, %v", got, err)
	}
}

func TestAHeaderBoundsDecompression(t *testing.T) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = z.Write(make([]byte, 1<<20))
	_ = z.Close()
	l := newLeader(t, nil)
	l.run("A", []byte("{}"))
	for _, size := range []int{0, 100, 2 << 20, StateBytes + 1, -1} {
		op := putOp(headKey(name, 0), packed.Bytes(), nil)
		op.ContentType = header{size: size, parts: 1, sum: addToSum(0, op.Value), upload: "x"}.String()
		l.byHand(op)
		if got, err := l.get(0); err == nil || len(got) >= max(size, 1) {
			t.Errorf("size %d: got %d bytes, %v", size, len(got), err)
		}
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// A slow reader gets the state that it began with, even if its slot is used again.
func TestADownloadOutlivesItsState(t *testing.T) {
	l, state := newLeader(t, nil), random(1, 2*partBytes)
	l.run("A", state)
	r, err := l.backend.Get(t.Context(), l.caller, l.q, 0)
	l.must(err)
	var got []byte
	reserved := 0
	l.must(l.backend.Send(t.Context(), writerFunc(func(b []byte) (int, error) {
		if got = append(got, b...); len(got) == 2*stepBytes {
			if reserved != 0 {
				t.Error("memory was reserved for a state that is still stored")
			}
			l.must(l.put("A", random(2, len(state))))
			l.must(l.put("A", random(3, len(state))))
		}
		return len(b), nil
	}), r.Value, false, func(bytes int) error { reserved = bytes; return nil }))
	if !bytes.Equal(got, state) || reserved < len(state) {
		t.Errorf("the state is the same: %v; %d bytes were reserved", bytes.Equal(got, state), reserved)
	}
}

// Sizes around the ends of parts, in both forms under one name.
func TestPlainAndCompressedStatesMix(t *testing.T) {
	t.Parallel()
	l := newLeader(t, nil)
	var states [][]byte
	for i, size := range []int{0, 1, plainPartBytes - 1, plainPartBytes, plainPartBytes + 1, partBytes - 43, partBytes - 44, 2} {
		for form, run := range []func(string, []byte){l.runPlain, l.run} {
			state := random(byte(len(states)), size)
			run(fmt.Sprint(i, form), state)
			states = slices.Insert(states, 0, state)
		}
		l.want(states[:min(len(states), StateRuns)]...)
	}
	if n := l.leftovers(); n != 0 {
		t.Errorf("%d keys are left over", n)
	}
}

func TestTheLargestStates(t *testing.T) {
	if testing.Short() {
		t.Skip("compresses 150 MiB")
	}
	t.Parallel()
	l, largest := newLeader(t, nil), 0
	l.onWrite = func(w *fsmpb.Write, apply func()) error {
		largest = max(largest, proto.Size(w))
		apply()
		return nil
	}
	stored := func() (n int) {
		for _, k := range l.keys() {
			n += len(k.Value)
		}
		return n
	}
	first, second, third := encrypted(1, 32<<20), random(2, StateBytes), encrypted(3, 32<<20)
	l.run("small", []byte("{}"))
	if l.run("first", first); len(first) > StateBytes || stored() > len(first)*77/100 {
		t.Errorf("%d encrypted bytes are stored in %d", len(first), stored())
	}
	l.run("second", second)
	l.want(second, first, []byte("{}"))
	l.run("third", third)
	l.want(third, second) // with the first, the earlier ones would take too much
	if stored() > len(third)+EarlierBytes || l.leftovers() != 0 || largest > partBytes+16<<10 {
		t.Errorf("%d bytes are stored, %d keys are left over, and the largest write has %d bytes", stored(), l.leftovers(), largest)
	}
}

func TestStatesAreCompressed(t *testing.T) {
	l, state := newLeader(t, nil), bytes.Repeat([]byte(`{"type": "terraform_data"}`), 20_000)
	l.run("A", state)
	head := l.keys()[1]
	z, err := gzip.NewReader(bytes.NewReader(head.Value))
	l.must(err)
	if got, _ := io.ReadAll(z); !bytes.Equal(got, state) || len(head.Value) > len(state)/10 {
		t.Errorf("%d bytes are stored in %d, and unpack to %d", len(state), len(head.Value), len(got))
	}
	if got := l.backend.Sizes(); got != (Sizes{Largest: name, Bytes: len(state), StoredBytes: len(head.Value)}) {
		t.Errorf("got %+v", got)
	}
}
