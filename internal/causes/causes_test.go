package causes

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

var (
	errNoLeader = errors.New("no leader")
	errRefused  = errors.New("refused")
)

func answer(node string) Failure { return Failure{Node: node, Kind: Answer, Err: errNoLeader} }
func down(node string) Failure   { return Failure{Node: node, Kind: NoConnection, Err: errRefused} }

func silent(node string) Failure {
	return Failure{Node: node, Kind: NoAnswer, Err: errors.New("silent"), Slow: true}
}

func cut(node string) Failure {
	return Failure{Node: node, Kind: Interrupted, Err: context.DeadlineExceeded, Slow: true}
}

func TestC28_TheMostTellingFailureIsNamed(t *testing.T) {
	const deadline = "; the last attempt ended with context deadline exceeded"
	badCA := Failure{Node: "a", Kind: Symptom, Err: errors.New("bad CA")}
	for _, tt := range []struct {
		failures []Failure
		want     string
		slow     bool
	}{
		{nil, "<nil>", false},
		{[]Failure{down("c"), answer("b"), down("a")}, "no leader; no answer from a, c", false},
		{[]Failure{answer("b"), badCA}, "no leader", false},
		{[]Failure{badCA, silent("b"), down("c")}, "bad CA; no answer from b, c", false},
		{[]Failure{silent("a"), down("b")}, "silent; no answer from b", true},
		{[]Failure{answer("a"), cut("a")}, "no leader" + deadline, false},
		{[]Failure{down("a"), cut("b")}, "refused" + deadline, true},
		{[]Failure{cut("a")}, "context deadline exceeded", true},
		{[]Failure{cut("a"), down("b")}, "refused", false},
		{[]Failure{down("c"), {Node: "a", Kind: Answer, Err: errNoLeader, Unreached: []string{"a", "b", "c"}}}, "no leader; no answer from b, c", false},
		{[]Failure{answer("a"), down("a")}, "refused", false},
		{[]Failure{answer("a"), answer("b"), silent("b")}, "no leader; no answer from b", false},
	} {
		var r Recent
		for _, f := range tt.failures {
			f.Began = time.Now()
			r.Add(f)
		}
		if err := r.Err(); fmt.Sprint(err) != tt.want || IsSlow(err) != tt.slow {
			t.Errorf("got %q and slow %t, want %q and %t", err, IsSlow(err), tt.want, tt.slow)
		}
	}
}

func TestAnAttemptDoesNotOutdateAnAnswerThatCameMeanwhile(t *testing.T) {
	var r Recent
	r.Add(answer("a"))
	overdue := silent("a")
	overdue.Began = time.Now().Add(-time.Second)
	r.Add(overdue)
	if err := r.Err(); err != errNoLeader {
		t.Errorf("got %v", err)
	}
}

func TestADeadlineAfterAnAnswerIsStillATimeout(t *testing.T) {
	var r Recent
	r.Add(answer("a"))
	before := TimedOut(r.Err())
	r.Add(cut("a"))
	if before || !TimedOut(r.Err()) {
		t.Errorf("got %t before the deadline, and %t after it", before, TimedOut(r.Err()))
	}
}

func TestOldFailuresAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var old, crowded Recent
		old.Add(answer("a"))
		time.Sleep(MaxAge + time.Second)
		old.Add(down("b"))
		crowded.Add(answer("a"))
		for i := range maxNodes {
			crowded.Add(down(fmt.Sprint(i)))
		}
		if !errors.Is(old.Err(), errRefused) || !errors.Is(crowded.Err(), errRefused) {
			t.Errorf("got %q and %q", old.Err(), crowded.Err())
		}
	})
}
